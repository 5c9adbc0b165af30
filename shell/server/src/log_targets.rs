//! The target `server` in a filter of the log stands for all crates of the server.

/// The crate of each module of `server` that is a client API.
const APIS: [(&str, &str); 4] =
    [("http", "api_http"), ("etcd", "api_etcd"), ("redis", "api_redis"), ("kafka", "api_kafka")];
/// The crates that have the other modules.
const CRATES: [&str; 3] = ["server", "host", "gateway"];

/// Extends each directive for `server` or one of its modules, such as `server::peer=debug`, to the crates that have
/// this code. Other directives stay as they are.
pub fn log_directives(filter: &str) -> String {
    filter.split(',').flat_map(directives).collect::<Vec<_>>().join(",")
}

fn directives(directive: &str) -> Vec<String> {
    let (target, level) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
    let mut path = target.trim().split("::");
    if path.next() != Some("server") {
        return vec![directive.to_owned()];
    }
    let modules: Vec<&str> = path.collect();
    let within = |name: &str, modules: &[&str]| [&[name], modules].concat().join("::") + level;
    let apis = APIS.iter().filter(|(module, _)| modules.first().is_none_or(|first| first == module));
    let apis = apis.map(|(_, name)| within(name, modules.get(1..).unwrap_or_default()));
    CRATES.iter().map(|name| within(name, &modules)).chain(apis).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_server_selects_its_parts() {
        let has = |filter, directive| log_directives(filter).split(',').any(|other| other == directive);
        assert!(has("server=debug,warn", "api_kafka=debug") && has("server=debug,warn", "warn"));
        assert!(has("server", "gateway"));
        assert!(has("server::peer=trace", "host::peer=trace"));
        assert!(has("server::http::layers=debug", "api_http::layers=debug"));
        assert!(!log_directives("server::http=debug").contains("api_etcd"));
        assert_eq!(log_directives("servers=info,node=debug"), "servers=info,node=debug");
    }
}
