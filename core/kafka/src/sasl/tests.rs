//! Logins, and changes of users.

use super::*;
use crate::{
    Code,
    messages::{AlterUserScramCredentialsRequest, CredentialDeletion, CredentialUpsertion},
};

fn users() -> Users {
    let mut users = Users::new([9; 32]);
    users.set_password("a,b", &Password::hash("secret", [1; 32])).unwrap();
    Users::decode(&users.encode()).unwrap()
}

/// Proof and signature were computed with Python's `hashlib`.
#[test]
fn scram_accepts_only_the_proof_of_this_exchange() {
    let users = users();
    let log_in = |first: &str, entropy: u8, proof: &str| {
        let login = Login::new("SCRAM-SHA-256").unwrap();
        let (_, login) =
            login.step(first.as_bytes(), &users, &[entropy]).expect("every name gets a challenge");
        let last = format!("c=biws,r=abc07,p={proof}");
        login.unwrap().step(last.as_bytes(), &users, &[]).map(|(reply, _)| reply)
    };
    let (first, proof) = ("n,,n=a=2Cb,r=abc", "s0OQIEhaclschOyJ4wNZgVEjVJ9LiOSjq0O5eUirH/A=");
    assert_eq!(log_in(first, 7, proof).unwrap(), "v=tnVHylZDOPy7eAgBaSwmca/oFAvGQ2sU19fKl630lnM=");
    assert_eq!(log_in(first, 8, proof), None, "a replay");
    assert_eq!(log_in(first, 7, &format!("AAAA{}", &proof[4..])), None);
    assert_eq!(log_in("y,,n=a=2Cb,r=abc", 7, proof), None, "another header");
    assert_eq!(log_in("n,,n=nobody,r=abc", 7, ""), None);
}

#[test]
fn plain_is_checked_against_the_verifiers() {
    let users = users();
    let accepts = |text: &str| Login::new("PLAIN").unwrap().step(text.as_bytes(), &users, &[]).is_some();
    assert!(accepts("\0a,b\0secret") && accepts("a,b\0a,b\0secret"));
    for wrong in ["\0a,b\0Secret", "root\0a,b\0secret", "\0nobody\0", ""] {
        assert!(!accepts(wrong), "{wrong:?}");
    }
}

#[test]
fn the_changes_of_a_user_apply_together() {
    let mut users = users();
    let upsertion = |name: &str, iterations| CredentialUpsertion {
        name: name.to_owned(),
        mechanism: 1,
        iterations,
        salt: "salt".into(),
        salted_password: vec![0; 32].into(),
    };
    let deletions =
        ["a,b", "d"].map(|name| CredentialDeletion { name: name.to_owned(), mechanism: 2 }).into();
    let upsertions = vec![upsertion("a,b", 4_095), upsertion("c", 8_192)];
    let results = users.alter(&AlterUserScramCredentialsRequest { deletions, upsertions });
    let codes: Vec<_> = results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [Code::UNACCEPTABLE_CREDENTIAL, Code::NONE, Code::RESOURCE_NOT_FOUND]);
    assert_eq!(users.credentials("a,b").count(), 2);
    assert_eq!(users.credentials("c").collect::<Vec<_>>(), [(Scram::Sha256, 8_192)]);
}
