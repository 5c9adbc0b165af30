//! Messages about authentication, users and ACLs. CreateAcls and DeleteAcls both send an `AclsRequest`.

use bytes::Bytes;

use super::NamedResult;
use crate::{
    Code,
    codec::{EmptyArray, messages},
};

messages! {
    struct SaslHandshakeRequest {
        mechanism: String,
    }

    struct SaslHandshakeResponse {
        error_code: Code,
        mechanisms: Vec<String>,
    }

    struct SaslAuthenticateRequest {
        auth_bytes: Bytes,
    }

    struct SaslAuthenticateResponse {
        error_code: Code,
        error_message: Option<String>,
        auth_bytes: Bytes,
        session_lifetime_ms: i64 [1..],
    }

    struct DescribeUserScramCredentialsRequest {
        users: Vec<UserName>,
    }

    struct UserName {
        name: String,
    }

    struct DescribeUserScramCredentialsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<String>,
        results: Vec<DescribedUser>,
    }

    struct DescribedUser {
        user: String,
        error_code: Code,
        error_message: Option<String>,
        credential_infos: Vec<CredentialInfo>,
    }

    struct CredentialInfo {
        mechanism: i8,
        iterations: i32,
    }

    struct AlterUserScramCredentialsRequest {
        deletions: Vec<CredentialDeletion>,
        upsertions: Vec<CredentialUpsertion>,
    }

    struct CredentialDeletion {
        name: String,
        mechanism: i8,
    }

    struct CredentialUpsertion {
        name: String,
        mechanism: i8,
        iterations: i32,
        salt: Bytes,
        salted_password: Bytes,
    }

    struct AlterUserScramCredentialsResponse {
        throttle_time_ms: i32,
        results: Vec<NamedResult>,
    }

    struct AclsRequest {
        acls: Vec<Acl>,
    }

    struct Acl {
        resource_type: i8,
        resource_name: String,
        pattern_type: i8 [1..],
        principal: String,
        host: String,
        operation: i8,
        permission_type: i8,
    }

    struct DescribeAclsResponse {
        throttle_time_ms: i32,
        error_code: Code,
        error_message: Option<String>,
        resources: EmptyArray,
    }

    struct AclsResponse<R> {
        throttle_time_ms: i32,
        results: Vec<R>,
    }

    struct CreatedAcl {
        error_code: Code,
        error_message: Option<String>,
    }

    struct DeletedAcls {
        error_code: Code,
        error_message: Option<String>,
        matching_acls: EmptyArray,
    }
}
