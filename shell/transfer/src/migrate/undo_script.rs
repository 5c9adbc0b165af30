//! The [undo file](crate::undo) of a migration from etcd: a shell script that runs `etcdctl`.

use std::fmt::Write;

use bytes::Bytes;
use etcd::pb::{etcdserverpb::RangeResponse, mvccpb::KeyValue};
use prost::Message;

use super::target::BYTES_MAX;
use crate::{
    etcd_client::{Access, Etcd},
    undo::{Loader, quoted, stored::unreadable, tls_words},
};

/// The command sets variables, since `etcdctl` rejects a flag whose variable is set too.
pub fn loader(to: &Etcd, access: Access<'_>) -> Loader {
    let tls =
        tls_words(["ETCDCTL_CACERT=", "ETCDCTL_CERT=", "ETCDCTL_KEY="], access.authority, access.identity);
    let command = format!("ETCDCTL_ENDPOINTS={}{tls} sh", quoted(to.uri.to_string().trim_end_matches('/')));
    Loader {
        extension: "sh",
        command,
        secret: access.user.map(|_| "ETCDCTL_USER"),
        commands: |values| Ok(commands(RangeResponse::decode(values).map_err(unreadable)?.kvs).into()),
    }
}

/// Keys as the [`loader`] takes them.
pub fn values(kvs: Vec<KeyValue>) -> Bytes {
    RangeResponse { kvs, ..RangeResponse::default() }.encode_to_vec().into()
}

/// The commands that write keys which fit into one transaction. An ended lease fails only its own keys.
fn commands(mut keys: Vec<KeyValue>) -> String {
    const AT_EXIT: &str = "echo all other keys of this file were restored >&2; exit 1";
    let mut script = String::new();
    keys.sort_by_key(|kv| (kv.lease != 0, kv.create_revision));
    for some in keys.chunk_by(|one, next| one.lease | next.lease == 0) {
        let sign = if some[0].lease < 0 { "-" } else { "" };
        let put = format!("put --lease={sign}{:x} --", some[0].lease.unsigned_abs());
        let names =
            Vec::from_iter(some.iter().map(|kv| quoted(&kv.key.escape_ascii().to_string()))).join(" ");
        let on_failure = format!(
            r#">/dev/null || {{ printf 'failed to restore key "%s"\n' {names} >&2; trap '{AT_EXIT}' EXIT; }}"#
        );
        script += &match some {
            // The largest put does not fit into a transaction. The dot protects a key's final line feeds.
            [kv] if kv.value.len() > BYTES_MAX && !kv.key.contains(&0) => format!(
                "key=$(printf '{}.'); printf '{}' | etcdctl {put} \"${{key%.}}\" {on_failure}\n",
                escaped(&kv.key),
                escaped(&kv.value)
            ),
            _ => {
                let line =
                    |kv: &KeyValue| format!("{put} \"{}\" \"{}\"", escaped(&kv.key), escaped(&kv.value));
                let puts = Vec::from_iter(some.iter().map(line)).join("\n");
                format!("printf %s '\n{puts}\n\n\n' | etcdctl txn {on_failure}\n")
            }
        };
    }
    script
}

/// Both `printf` and `etcdctl txn` read octal escapes. No remaining character has a meaning for them or for the shell.
fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || b" /_.,:=".contains(&byte) {
            text.push(byte.into());
        } else {
            let _ = write!(text, "\\{byte:03o}");
        }
    }
    text
}
