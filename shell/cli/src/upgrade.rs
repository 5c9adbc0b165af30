//! `quorate upgrade`: shows the cluster's version, finalizes an upgrade, and converts an old store.

use std::path::Path;

use cli_support::upgrade::ask;
use comfy_table::{Table, presets};
use quorate::{Client, api::upgrade::UpgradeStatus};

use crate::{
    args::UpgradeCommand,
    failure::Failure,
    output::{cell, readable_seconds, say_result},
    recover::on_directory,
};

/// Runs `quorate upgrade`.
///
/// # Errors
/// If the cluster does not answer or rejects the request.
pub async fn run(command: UpgradeCommand, json: bool) -> Result<(), Failure> {
    let changed = match &command {
        UpgradeCommand::Status(args) => {
            let upgrade = ask(&args.connection.client()?, Client::upgrade).await?;
            say_result!(json, upgrade.json(), "{}\n{}", members(&upgrade), summary(&upgrade));
            return Ok(());
        }
        UpgradeCommand::Hold(args) => {
            let call = if args.undo { Client::release_upgrade } else { Client::hold_upgrade };
            ask(&args.connection.client()?, call).await?
        }
        UpgradeCommand::Finalize(args) => ask(&args.connection.client()?, Client::finalize_upgrade).await?,
        UpgradeCommand::Convert { data_dir } => return convert(data_dir, json),
    };
    say_result!(json, changed.json(), "{}", summary(&changed.upgrade));
    Ok(())
}

fn convert(data_dir: &Path, json: bool) -> Result<(), Failure> {
    let converted = on_directory(data_dir, ("converting", "percent"), json, |progress| {
        offline::convert(data_dir, &mut |done| progress(offline::Progress { done, groups: 100 }))
    })?;
    let effect = if converted { "is converted" } else { "needs no conversion" };
    say_result!(
        json,
        serde_json::json!({ "converted": converted }),
        "the store in {} {effect}",
        data_dir.display()
    );
    Ok(())
}

fn members(upgrade: &UpgradeStatus) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["NODE", "RELEASE", "KNOWS VERSION", "REPORTED"]);
    for member in &upgrade.members {
        let reported = match member.silent_ms {
            Some(silent_ms) => format!("{} s ago", silent_ms / 1_000),
            None => "not since the contacted node started".to_owned(),
        };
        table.add_row([
            member.node.to_string(),
            cell(member.release.as_ref()),
            cell(member.newest_version),
            reported,
        ]);
    }
    table
}

/// Describes the pending upgrade and the next step.
fn summary(upgrade: &UpgradeStatus) -> String {
    let (cluster, newest) = (upgrade.cluster_version, upgrade.newest_version);
    if cluster >= newest {
        return format!("the cluster is at version {cluster}; no upgrade is pending");
    }
    let next = match upgrade.finalizes_in_s {
        _ if upgrade.held => {
            "it is held: finalize it with `quorate upgrade finalize`, or release it with `quorate upgrade hold --undo`".to_owned()
        }
        Some(left_s) => format!(
            "it finalizes automatically when all nodes have run it for another {}; until then, each node can return to the earlier release",
            readable_seconds(left_s)
        ),
        None => "it waits for nodes that run an earlier release: upgrade them".to_owned(),
    };
    format!("the cluster is at version {cluster}; an upgrade to version {newest} is pending\n{next}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_upgrade_is_reported_with_the_next_step() {
        let upgrade = |cluster_version: u32, held: bool, finalizes_in_s: Option<u64>| {
            summary(&UpgradeStatus {
                cluster_version,
                newest_version: 2,
                held,
                finalizes_in_s,
                members: Vec::new(),
            })
        };
        assert_eq!(upgrade(2, false, None), "the cluster is at version 2; no upgrade is pending");
        assert!(upgrade(1, false, Some(84_600)).contains("for another 23 h 30 min;"));
        assert!(upgrade(1, true, None).contains("quorate upgrade finalize"));
        assert!(upgrade(1, false, None).ends_with("upgrade them"));
        assert_eq!([readable_seconds(59), readable_seconds(61)], ["59 s", "2 min"]);
    }
}
