//! `quorate lab` without a subcommand: runs the lab until a signal stops it.

use std::path::Path;

use ::lab::{Lab, LabOptions};
use cli_support::signals::StopSignals;
use serde_json::json;
use tokio::sync::mpsc;

use crate::{
    args::{DEV_HTTP_PORT, LAB_DIR, LabArgs},
    failure::Failure,
    output::say,
};

pub async fn run(args: LabArgs, json: bool) -> Result<(), Failure> {
    // Installed before anything starts, so that a signal always ends the nodes.
    let mut stop = StopSignals::listen()?;
    let (binary, data_dir) = (std::env::current_exe()?, args.data_dir.clone());
    let options = LabOptions { binary, data_dir, nodes: args.nodes, http_port: args.http_port };
    let (progress, mut lines) = mpsc::unbounded_channel();
    if !json {
        say!("quorate lab: starting {} nodes", args.nodes);
    }
    let lab = tokio::select! {
        lab = Lab::start(options, progress) => lab?,
        _ = stop.next() => return Ok(()),
    };
    let address = format!("http://{}", lab.address());
    if json {
        let (console, endpoints) = (format!("{address}/ui"), lab.endpoints());
        say!(
            "{}",
            json!({ "event": "ready", "console": console, "address": address, "endpoints": endpoints })
        );
    } else {
        say!("{}", how_to_try(&lab, &args, &address));
    }
    loop {
        tokio::select! {
            Some(line) = lines.recv() => match json {
                true => say!("{}", json!({ "event": "progress", "text": line })),
                false => say!("{line}"),
            },
            _ = stop.next() => break,
        }
    }
    if !json {
        say!("stopping (again to kill)");
    }
    // The end of the runtime kills the nodes that still run.
    tokio::select! {
        () = lab.stop() => {}
        _ = stop.next() => {}
    }
    Ok(())
}

fn how_to_try(lab: &Lab, args: &LabArgs, address: &str) -> String {
    let mut text = format!("The nodes' data and logs are in {}\n\n", lab.run_dir().display());
    text += &format!("Open the lab and its lessons:  {address}/ui\n\n");
    text += "Or break it from another terminal, in this directory:\n";
    if args.data_dir != Path::new(LAB_DIR) {
        let dir = lab.data_dir().display().to_string();
        text += &format!("  export QUORATE_LAB_DIR='{}'\n", dir.replace('\'', r"'\''"));
    }
    if args.http_port != DEV_HTTP_PORT {
        text += &format!("  export QUORATE_ENDPOINTS={}\n", lab.endpoints().join(","));
    }
    text += "  quorate lab cut 0      cut node 0 off from the other nodes\n";
    text += "  quorate lab status     see which requests it still serves\n";
    text += "  quorate lab heal\n  quorate lab check      let the checkers examine all responses\n";
    text + "Ctrl-C stops the lab. The next start begins with empty data."
}
