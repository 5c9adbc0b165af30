//! A certificate authority for tests.

use std::{fs, path::Path};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use server::config::{ClientCertificates, DoorCertificates};

/// A certificate authority.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub certificate: rcgen::Certificate,
}

pub struct Issued {
    pub certificate: rcgen::Certificate,
    pub key: KeyPair,
}

impl Authority {
    pub fn new() -> Authority {
        Authority::valid_until(NOW.1)
    }

    pub fn valid_until(year: i32) -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        Authority { issuer: Issuer::new(params, key), certificate }
    }

    /// Issues a certificate that is valid between these years.
    pub fn issue(&self, common_name: &str, years: (i32, i32)) -> Issued {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.not_before = date_time_ymd(years.0, 1, 1);
        params.not_after = date_time_ymd(years.1, 1, 1);
        let key = KeyPair::generate().unwrap();
        Issued { certificate: params.signed_by(&key, &self.issuer).unwrap(), key }
    }
}

pub const NOW: (i32, i32) = (2020, 2190);

/// Files for an API with a certificate of this authority.
pub fn door(
    directory: &Path,
    authority: &Authority,
    clients: Option<(&Authority, ClientCertificates)>,
) -> DoorCertificates {
    let door = authority.issue("door", NOW);
    let file = |name: &str, text: String| {
        let path = directory.join(name);
        fs::write(&path, text).unwrap();
        path
    };
    DoorCertificates {
        certificate: file("door.pem", door.certificate.pem()),
        key: file("door.key", door.key.serialize_pem()),
        client_authority: clients.map(|(clients, _)| file("clients.pem", clients.certificate.pem())),
        client_certificates: clients.map(|(_, asked)| asked),
    }
}
