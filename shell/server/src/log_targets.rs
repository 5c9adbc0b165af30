//! The target `server` in a filter of the log stands for all crates of the server.

const CRATES: [&str; 9] = [
    "server",
    "server_config",
    "host",
    "gateway",
    "backup_service",
    "api_http",
    "api_etcd",
    "api_redis",
    "api_kafka",
];

/// Extends each directive for `server`, such as `server=debug`, to all its crates. Other directives stay as they are.
pub fn log_directives(filter: &str) -> String {
    filter.split(',').flat_map(directives).collect::<Vec<_>>().join(",")
}

fn directives(directive: &str) -> Vec<String> {
    let rest = directive.trim_start().strip_prefix("server");
    match rest.filter(|rest| rest.is_empty() || rest.starts_with(['=', '['])) {
        Some(rest) => CRATES.iter().map(|name| format!("{name}{rest}")).collect(),
        None => vec![directive.to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_server_selects_its_parts() {
        let has = |filter, directive| log_directives(filter).split(',').any(|other| other == directive);
        assert!(has("server=debug,warn", "api_kafka=debug") && has("server=debug,warn", "warn"));
        assert!(has("server", "gateway"));
        let others = "servers=info,server::recover=debug,node=debug";
        assert_eq!(log_directives(others), others);
    }
}
