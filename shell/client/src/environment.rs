//! A client that environment variables configure, and the name of its process.

use std::path::PathBuf;

use crate::{Client, Error, Settings, Transport};

/// The host and the process, as `HOST-PID`. It is the default name of a worker, and a useful value for a lock.
pub fn process_name() -> String {
    static HOST: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| {
        let of_variables = || ["HOSTNAME", "COMPUTERNAME"].iter().find_map(|name| std::env::var(name).ok());
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").ok().or_else(of_variables);
        host.map_or_else(|| "worker".to_owned(), |host| host.trim().to_owned())
    });
    format!("{}-{}", *HOST, std::process::id())
}

fn endpoints_from_env() -> Vec<String> {
    let named = std::env::var("QUORATE_ENDPOINTS").unwrap_or_default();
    let named: Vec<String> =
        named.split(',').map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned).collect();
    if named.is_empty() {
        (7400..7403).map(|port| format!("http://127.0.0.1:{port}")).collect()
    } else {
        named
    }
}

fn transport_from_env() -> Result<Transport, Error> {
    let file = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let [authority, certificate, key, token] =
        ["QUORATE_TLS_CA", "QUORATE_TLS_CERT", "QUORATE_TLS_KEY", "QUORATE_TOKEN_FILE"].map(file);
    let transport = Transport::from_files(
        authority.as_deref(),
        certificate.as_deref().zip(key.as_deref()),
        token.as_deref(),
    );
    let transport = transport.map_err(|error| {
        Error::invalid(error.to_string(), "correct the variables QUORATE_TLS_… and QUORATE_TOKEN_FILE")
    })?;
    let user = std::env::var("QUORATE_USER").ok().filter(|user| !user.is_empty());
    match (user, file("QUORATE_PASSWORD_FILE"), token) {
        (None, None, _) => Ok(transport),
        (Some(user), Some(password), None) => transport.logging_in_from_file(&user, &password),
        _ => Err(Error::invalid(
            "the environment names an incomplete login, or both a password and a token",
            "set either QUORATE_USER and QUORATE_PASSWORD_FILE, or QUORATE_TOKEN_FILE",
        )),
    }
}

impl Client {
    /// A client that is configured by environment variables, like the command line. `QUORATE_ENDPOINTS` has the
    /// nodes' addresses, separated by commas; the default is the nodes of `quorate dev`. `QUORATE_TLS_CA` is the
    /// file with the certificate of the nodes' authority. `QUORATE_TLS_CERT` and `QUORATE_TLS_KEY` are the client's
    /// certificate and key, `QUORATE_TOKEN_FILE` is the file with the token, and `QUORATE_ZONE` is this process's
    /// [zone](Client::in_zone). `QUORATE_USER` and `QUORATE_PASSWORD_FILE` log in without a token.
    ///
    /// # Errors
    /// If an address is invalid, or a file cannot be used.
    pub fn from_env() -> Result<Client, Error> {
        let client = Client::over(transport_from_env()?, endpoints_from_env(), Settings::default())?;
        Ok(match std::env::var("QUORATE_ZONE") {
            Ok(zone) if !zone.is_empty() => client.in_zone(&zone),
            _ => client,
        })
    }
}
