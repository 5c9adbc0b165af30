//! The committed code for etcd's API equals the code generated from its definitions in `core/etcd/proto`. So a build
//! needs neither protoc nor a generator. `UPDATE=1 cargo test -p etcd-rpc --test generated` writes the code anew.

use std::{fmt::Write, fs, path::Path};

use prost_build::Config;
use protox::prost_reflect::prost_types::FileDescriptorSet;

const PACKAGES: [&str; 5] = ["authpb", "etcdserverpb", "mvccpb", "v3electionpb", "v3lockpb"];
const DEFINITIONS: &str = "../../core/etcd/proto";

/// All files of the API, in order.
fn definitions() -> FileDescriptorSet {
    let folder = Path::new(DEFINITIONS).join("etcd");
    let files = fs::read_dir(folder).unwrap().map(|file| Path::new("etcd").join(file.unwrap().file_name()));
    let mut files: Vec<_> = files.collect();
    files.sort();
    protox::compile(files, [DEFINITIONS]).unwrap()
}

/// The messages, and their JSON form in etcd's gateway, which ignores unknown fields.
fn generate_messages(definitions: FileDescriptorSet, into: &Path) {
    let mut json = pbjson_build::Builder::new();
    json.preserve_proto_field_names().ignore_unknown_fields().out_dir(into);
    for file in &definitions.file {
        json.register_file_descriptor(file.clone());
    }
    json.build(&PACKAGES.map(|package| format!(".{package}"))).unwrap();
    let mut config = Config::new();
    for message in ["TxnRequest", "TxnResponse"] {
        config.extern_path(format!(".etcdserverpb.{message}"), format!("crate::nesting::{message}"));
    }
    config.bytes(["."]).out_dir(into).compile_fds(definitions).unwrap();
}

/// The clients of the services over these messages, and a list of the methods.
fn generate_services(definitions: FileDescriptorSet, into: &Path) {
    let mut methods = "&[\n".to_owned();
    for file in &definitions.file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let kind = match (method.client_streaming(), method.server_streaming()) {
                    (false, false) => "unary",
                    (true, false) => "client_stream",
                    (false, true) => "server_stream",
                    (true, true) => "bidi_stream",
                };
                writeln!(methods, "    ({path:?}, {kind:?}),").unwrap();
            }
        }
    }
    fs::write(into.join("methods.rs"), methods + "]\n").unwrap();
    let mut builder = tonic_prost_build::configure().build_server(false).out_dir(into);
    for package in PACKAGES {
        builder = builder.extern_path(format!(".{package}"), format!("::etcd::pb::{package}"));
    }
    builder.compile_fds(definitions).unwrap();
    // Packages without services.
    for package in ["authpb", "mvccpb"] {
        let _ = fs::remove_file(into.join(format!("{package}.rs")));
    }
}

/// Compares a folder of committed code with the code that was just generated. With `UPDATE`, replaces the committed
/// code.
fn accept(written: &Path, committed: &str) {
    if std::env::var_os("UPDATE").is_some() {
        fs::create_dir_all(committed).unwrap();
    }
    for file in fs::read_dir(written).unwrap().map(|file| file.unwrap()) {
        let committed = Path::new(committed).join(file.file_name());
        let expected = fs::read_to_string(file.path()).unwrap();
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&committed, &expected).unwrap();
        }
        let found = fs::read_to_string(&committed).unwrap_or_default();
        assert!(found == expected, "{} is out of date; UPDATE=1 writes it anew", committed.display());
    }
}

#[test]
fn the_committed_code_is_that_of_the_definitions() {
    let (messages, services) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    generate_messages(definitions(), messages.path());
    accept(messages.path(), "../../core/etcd/src/generated");
    generate_services(definitions(), services.path());
    accept(services.path(), "src/generated");
}
