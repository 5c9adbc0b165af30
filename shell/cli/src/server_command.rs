//! `quorate server`: runs one node in this process.

use std::{
    io::{self, Read, Write},
    os::unix::process::CommandExt,
    path::Path,
    process::Command,
    thread,
};

use cli_support::signals::StopSignals;
use serde_json::json;
use server::{
    Mismatch, ServerError,
    config::{Member, RedisDoor, ServerConfig, TlsFiles},
    disk::JOIN_TOKEN_FILE,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::oneshot,
};
use types::ClusterId;

use crate::{
    args::Server,
    failure::{Exit, Failure, note},
    output::say,
};

/// Runs `quorate server` until the node is requested to stop.
///
/// # Errors
/// If the configuration is invalid, or the node cannot start or continue.
pub async fn run(args: Server, json: bool) -> Result<(), Failure> {
    if args.check {
        return check(&configuration(&args)?, json).await;
    }
    outlive_signals()?;
    server::log::start(&args.log)
        .map_err(|error| Failure::usage(format!("--log: {error}")).next("for example --log info"))?;
    let served = serve(args).await;
    // The report of a failure would wait for a stalled reader.
    let is_stalled = !server::stderr::flush();
    served.map_err(|failure| Failure { nobody_reads: is_stalled, ..failure })
}

/// Handles the signals that log rotation and certificate hooks send, which by default end a process. Rust's runtime
/// already ignores SIGPIPE.
fn outlive_signals() -> io::Result<()> {
    let kinds = [
        ("SIGHUP", SignalKind::hangup()),
        ("SIGUSR1", SignalKind::user_defined1()),
        ("SIGUSR2", SignalKind::user_defined2()),
    ];
    for (name, kind) in kinds {
        let mut signals = signal(kind)?;
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                tracing::info!(
                    "{name} is ignored: the node finds changed certificates and secrets by itself"
                );
            }
        });
    }
    Ok(())
}

async fn serve(args: Server) -> Result<(), Failure> {
    let config = configuration(&args)?;
    let mut signals = StopSignals::listen()?;
    let gone = args.exit_on_stdin_close.then(stdin_closed);
    let shutdown = async move {
        let gone = async {
            match gone {
                Some(gone) => drop(gone.await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            how = signals.next() => tracing::info!("stopping: {how}"),
            () = gone => tracing::info!("stopping: the process that started this node has ended"),
        }
    };
    let (node, scheme) = (config.node, if config.http_tls.is_some() { "https" } else { "http" });
    let ready_json = args.ready_json;
    let ready = move |ready: server::Ready| {
        tracing::info!(node, http = %ready.http, "ready");
        if ready_json {
            let http = format!("{scheme}://{}", ready.http);
            let event = json!({ "event": "ready", "node": node, "pid": ready.pid, "http": http });
            // The parent process may have closed the pipe; then standard input ends too, which stops the node.
            let _ = writeln!(io::stdout(), "{event}");
        }
    };
    let ended = match server::run(config, console::respond, shutdown, ready).await {
        Ok(()) => return Ok(()),
        Err(ServerError::Restart) => return Err(start_again()),
        Err(ServerError::Left(reason)) => {
            server::stderr::write_line(&format!("quorate: {reason}"));
            Ok(())
        }
        Err(ServerError::Rejected(reason @ Mismatch::Removed { .. })) => {
            Err(Failure::new(Exit::Removed, reason.to_string()))
        }
        Err(error) if error.is_permanent() => {
            return Err(Failure::new(Exit::Permanent, error.to_string()));
        }
        Err(error) => return Err(Failure::error(error.to_string())),
    };
    if ready_json {
        let _ = writeln!(io::stdout(), "{}", json!({ "event": "removed", "node": node }));
    }
    ended
}

/// Replaces this process by a new one with the same ID and arguments, so that no service manager is needed. Returns only
/// if that fails.
fn start_again() -> Failure {
    server::stderr::flush();
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(arguments).exec(),
        Err(error) => error,
    };
    Failure::error(format!("the node cannot start again by itself: {error}"))
        .next("start it; the recovery then continues")
}

/// Runs `quorate server --check`.
async fn check(config: &ServerConfig, json: bool) -> Result<(), Failure> {
    server::check(config).await.map_err(|error| Failure::usage(error.to_string()))?;
    let (members, warnings) = (config.member_ids().len(), config.access_warnings());
    if json {
        say!(
            "{}",
            json!({
                "valid": true, "cluster": config.cluster, "node": config.node, "members": members,
                "warnings": warnings,
            })
        );
    } else {
        say!("the configuration is valid: node {} of {members} in cluster {}", config.node, config.cluster);
        warnings.iter().for_each(|warning| note(warning, None));
    }
    Ok(())
}

/// Reads the configuration file and overrides it with the flags.
fn configuration(args: &Server) -> Result<ServerConfig, Failure> {
    let failure = |error: server::config::ConfigError| {
        let may_pass = !args.check && !error.is_permanent();
        Failure::new(if may_pass { Exit::Error } else { Exit::Usage }, error.to_string())
    };
    let token = args.join_token.as_deref();
    let has_token = |data_dir: &Path| token.is_some() || data_dir.join(JOIN_TOKEN_FILE).is_file();
    let from_sources = || ServerConfig::from_sources(args.config.as_deref(), args.data_dir.as_deref(), token);
    let mut config = match (&args.config, &args.data_dir, args.cluster_id) {
        (Some(_), _, _) => from_sources().map_err(failure)?,
        (None, Some(data_dir), _) if has_token(data_dir) => from_sources().map_err(failure)?,
        (None, Some(data_dir), Some(cluster)) => ServerConfig::single(cluster, data_dir.clone()),
        (None, None, _) => {
            return Err(Failure::usage("neither --config nor --data-dir is given")
                .next("see `quorate server --help`; for a first try, `quorate dev`"));
        }
        (None, Some(_), None) => {
            let mut id = [0; 16];
            id.fill_with(|| fastrand::u8(..));
            let id = ClusterId(id);
            return Err(Failure::usage("no --cluster-id is given")
                .next(format!("for a new cluster, use the same ID on all nodes, for example {id}")));
        }
    };
    if let Some(cluster) = args.cluster_id {
        config.cluster = cluster.to_string();
    }
    config.allow_anonymous |= args.allow_anonymous;
    config.allow_plaintext |= args.allow_plaintext;
    config.first_election = args.first_election;
    config.holds_upgrade = args.hold_upgrade;
    if let Some(node) = args.node {
        config.node = node;
    }
    if args.join.is_some() {
        config.join.clone_from(&args.join);
    }
    if let Some(http) = args.http {
        config.http = http.to_string();
    }
    if let Some(etcd) = args.etcd {
        config.etcd = Some(etcd.to_string());
    }
    if let Some(keyspace) = &args.etcd_keyspace {
        config.etcd_keyspace.clone_from(keyspace);
    }
    if let Some(redis) = args.redis {
        let listen = redis.to_string();
        match &mut config.redis {
            Some(door) => door.listen = listen,
            None => config.redis = Some(RedisDoor::with_defaults(listen)),
        }
    }
    if let Some(kafka) = args.kafka {
        config.kafka.get_or_insert_default().listen = kafka.to_string();
    }
    if let Some(listen) = args.peer_listen {
        config.peer_listen = Some(listen.to_string());
    }
    if !args.members.is_empty() {
        let member = |(node, peer): &(u64, String)| Member {
            node: *node,
            peer: Some(peer.clone()),
            http: None,
            etcd: None,
            kafka: None,
            zone: None,
        };
        config.members = args.members.iter().map(member).collect();
    }
    match (&args.tls_ca, &args.tls_cert, &args.tls_key) {
        (None, None, None) => {}
        (Some(authority), Some(certificate), Some(key)) => {
            let (authority, certificate, key) = (authority.clone(), certificate.clone(), key.clone());
            config.tls = Some(TlsFiles { authority, certificate, key });
        }
        _ => {
            return Err(
                Failure::usage("--tls-ca, --tls-cert and --tls-key go together").next("give all three")
            );
        }
    }
    let config = config.completed().map_err(failure)?;
    config.check().map_err(failure)?;
    Ok(config)
}

/// Completes when standard input ends. Standard input is read on a thread, since such a read cannot be cancelled.
fn stdin_closed() -> oneshot::Receiver<()> {
    // A paused node cannot notice the end of its input, so its parent's death continues it.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT));
    let (closed, receiver) = oneshot::channel();
    thread::spawn(move || {
        let mut buffer = [0; 256];
        let mut stdin = io::stdin().lock();
        loop {
            match stdin.read(&mut buffer) {
                Ok(1..) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => break,
            }
        }
        // The node may have stopped already.
        let _ = closed.send(());
    });
    receiver
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    fn parse(line: &str) -> Result<ServerConfig, Failure> {
        let cli = Cli::try_parse_from(line.split_whitespace()).expect("parses");
        let Command::Server(server) = cli.command else { panic!("the server command") };
        configuration(&server)
    }

    const CLUSTER: &str = "000102030405060708090a0b0c0d0e0f";

    #[test]
    fn flags_make_a_configuration() {
        let config = parse(&format!(
            "quorate server --cluster-id {CLUSTER} --data-dir d --node 1 --http 127.0.0.1:9 --member 0=a:1 \
             --member 1=b:2 --tls-ca ca --tls-cert c --tls-key k"
        ))
        .expect("valid");
        assert_eq!((config.node, config.members.len(), config.http.as_str()), (1, 2, "127.0.0.1:9"));
        assert_eq!(config.peer_listen_address(), Some("b:2"));
    }

    #[test]
    fn a_single_node_needs_a_directory_and_an_id() {
        assert!(parse(&format!("quorate server --cluster-id {CLUSTER} --data-dir d")).is_ok());
        let failure = parse("quorate server --data-dir d").expect_err("no id");
        assert!(failure.next_step.expect("advice").contains("use the same ID on all nodes"));
        assert!(parse("quorate server").is_err());
    }

    #[test]
    fn a_prepared_node_needs_no_file() {
        let single = format!("quorate server --cluster-id {CLUSTER} --data-dir d");
        let peers = "--member 0=a:1 --tls-ca ca --tls-cert c --tls-key k";
        assert_eq!(parse(&format!("{single} --join {peers}")).expect("valid").join, Some(Vec::new()));
        let two = parse(&format!("{single} --join b:1,c:1 {peers}")).expect("valid").join;
        assert_eq!(two, Some(vec!["b:1".to_owned(), "c:1".to_owned()]));
        assert_eq!(parse(&single).expect("valid").join, None);
    }

    #[test]
    fn certificates_go_together() {
        assert!(parse(&format!("quorate server --cluster-id {CLUSTER} --data-dir d --tls-ca ca")).is_err());
    }
}
