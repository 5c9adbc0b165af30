//! Real files in a temporary directory, checked for changes as the server does every ten seconds.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use host::tls::{CertificateAuthority, PeerTls};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use types::{ClusterId, NodeId};

use super::*;
use crate::tls::{DoorCertificates, DoorTls, HTTP_1};

/// Writes a certificate that is valid in these years, and its key.
fn certify(files: &DoorCertificates, years: (i32, i32)) {
    let mut params = CertificateParams::new(vec!["db.example".to_owned()]).unwrap();
    params.not_before = date_time_ymd(years.0, 1, 1);
    params.not_after = date_time_ymd(years.1, 1, 1);
    let key = KeyPair::generate().unwrap();
    fs::write(&files.certificate, params.self_signed(&key).unwrap().pem()).unwrap();
    write_secret(&files.key, &key.serialize_pem());
}

fn write_secret(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

fn door(directory: &Path) -> DoorCertificates {
    let files = DoorCertificates {
        certificate: directory.join("door.pem"),
        key: directory.join("door.key"),
        client_authority: None,
        client_certificates: None,
    };
    certify(&files, (2020, 4000));
    files
}

#[test]
fn replaced_certificates_are_used_once_they_fit_their_key() {
    let directory = tempfile::tempdir().unwrap();
    let files = door(directory.path());
    let tls = DoorTls::load(&files, HTTP_1).unwrap();
    let credentials = Credentials::new(vec![Box::new(tls.clone())]);
    let first = tls.config();
    credentials.look();
    assert!(Arc::ptr_eq(&first, &tls.config()), "nothing changed");

    let key = fs::read_to_string(&files.key).unwrap();
    certify(&files, (2020, 4001));
    let new_key = fs::read_to_string(&files.key).unwrap();
    write_secret(&files.key, &key);
    credentials.look();
    assert!(Arc::ptr_eq(&first, &tls.config()), "the new certificate does not fit the old key");
    write_secret(&files.key, &new_key);
    credentials.look();
    assert!(!Arc::ptr_eq(&first, &tls.config()));
    let years = |expiry: u64| expiry / (SECONDS_PER_DAY * 365);
    assert_eq!(credentials.expiries().into_values().map(years).collect::<Vec<_>>(), [2032]);

    let in_use = credentials.expiries();
    certify(&files, (2001, 2002));
    credentials.look();
    assert_eq!(credentials.expiries(), in_use, "the old pair stays in use");
    let warnings = credentials.warnings();
    assert!(matches!(&warnings[..], [one] if one.contains("door.pem expired")), "{warnings:?}");
}

#[test]
fn peers_and_secrets_are_read_again_too() {
    let directory = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::open_or_create(directory.path()).unwrap();
    let cluster = ClusterId([7; 16]);
    let files = authority.issue(cluster, NodeId(0)).unwrap();
    let peers = PeerTls::load(&files.authority, &files.certificate, &files.key, cluster, NodeId(0)).unwrap();
    let path = directory.path().join("tokens");
    write_secret(&path, "old");
    let read = {
        let path = path.clone();
        move || fs::read(&path).map(|secret| vec![secret])
    };
    let secrets = Secrets::of(path.clone(), read).unwrap();
    let credentials = Credentials::new(vec![Box::new(peers.clone()), Box::new(secrets.clone())]);
    assert_eq!(credentials.warnings(), Vec::<String>::new());
    assert!(secrets.find(b"old").is_some() && secrets.find(b"new!").is_none());

    write_secret(&path, "new!");
    fs::remove_file(&files.certificate).unwrap();
    let before = peers.expires();
    authority.issue(cluster, NodeId(0)).unwrap();
    credentials.look();
    assert!(secrets.find(b"new!").is_some() && secrets.find(b"old").is_none());
    assert!(peers.expires() >= before);
}

#[test]
fn a_failed_reload_is_repeated_without_a_further_change() {
    let directory = tempfile::tempdir().unwrap();
    let [path, obstacle] = ["tokens", "obstacle"].map(|name| directory.path().join(name));
    write_secret(&path, "one");
    let read = {
        let (path, obstacle) = (path.clone(), obstacle.clone());
        move || if obstacle.exists() { Err("no descriptor") } else { Ok(vec![fs::read(&path).unwrap()]) }
    };
    let secrets = Secrets::of(path.clone(), read).unwrap();
    write_secret(&path, "two");
    let credentials = Credentials::new(vec![Box::new(secrets.clone())]);
    assert!(secrets.find(b"two").is_some(), "a change during the start counts");

    // As after `cp -p`, the time, the inode and the length stay.
    let modified = fs::metadata(&path).unwrap().modified().unwrap();
    write_secret(&path, "six");
    fs::File::open(&path).unwrap().set_modified(modified).unwrap();
    fs::write(&obstacle, "").unwrap();
    for _ in 0..2 {
        credentials.look();
        assert!(
            secrets.find(b"two").is_none() && credentials.known().failing[&path],
            "a replaced secret has ended"
        );
    }
    fs::remove_file(&obstacle).unwrap();
    credentials.look();
    assert!(secrets.find(b"six").is_some() && !credentials.known().failing[&path]);
    assert_eq!(credentials.warnings(), Vec::<String>::new());
}

#[test]
fn warnings_name_the_files_to_fix() {
    let directory = tempfile::tempdir().unwrap();
    let files = door(directory.path());
    let credentials = Credentials::new(vec![Box::new(DoorTls::load(&files, HTTP_1).unwrap())]);
    assert_eq!(credentials.warnings(), Vec::<String>::new());
    fs::set_permissions(&files.key, fs::Permissions::from_mode(0o644)).unwrap();
    credentials.look();
    let warnings = credentials.warnings();
    assert!(
        matches!(&warnings[..], [one] if one.contains("door.key") && one.contains("chmod 600")),
        "{warnings:?}"
    );

    let (path, day) = (Path::new("a.pem"), SECONDS_PER_DAY);
    assert_eq!(expiry_warning(path, 31 * day, 0), None);
    for (left, words) in [(30 * day, "in 30 days"), (day - 1, "within a day"), (0, "has expired")] {
        assert!(expiry_warning(path, left, 0).unwrap().contains(words), "{words}");
    }
}
