//! The codec against its oracle, and its limits.

use bytes::{Buf, Bytes};
use kafka_protocol::{
    messages as theirs,
    protocol::{Decodable, Encodable},
};

use super::*;
use crate::{
    Api, FrameError, Request,
    codec::{ITEMS_MAX, Reader, Records, Wire, Writer, oracle::agree},
};

#[test]
fn messages_agree_with_the_oracle() {
    macro_rules! same_names {
        ($($api:ident: $($message:ident)*;)*) => { $($(agree::<$message, theirs::$message>(Api::$api);)*)* };
    }
    same_names! {
        Metadata: MetadataRequest MetadataResponse;
        DescribeTopicPartitions: DescribeTopicPartitionsRequest DescribeTopicPartitionsResponse;
        FindCoordinator: FindCoordinatorRequest FindCoordinatorResponse;
        DescribeCluster: DescribeClusterRequest DescribeClusterResponse;
        Produce: ProduceRequest ProduceResponse;
        Fetch: FetchRequest FetchResponse;
        ListOffsets: ListOffsetsRequest ListOffsetsResponse;
        OffsetForLeaderEpoch: OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse;
        InitProducerId: InitProducerIdRequest InitProducerIdResponse;
        AddPartitionsToTxn: AddPartitionsToTxnRequest AddPartitionsToTxnResponse;
        AddOffsetsToTxn: AddOffsetsToTxnRequest AddOffsetsToTxnResponse;
        EndTxn: EndTxnRequest EndTxnResponse;
        CreateTopics: CreateTopicsRequest CreateTopicsResponse;
        DeleteTopics: DeleteTopicsRequest DeleteTopicsResponse;
        CreatePartitions: CreatePartitionsRequest CreatePartitionsResponse;
        DeleteRecords: DeleteRecordsRequest DeleteRecordsResponse;
        DescribeConfigs: DescribeConfigsRequest DescribeConfigsResponse;
        SaslHandshake: SaslHandshakeRequest SaslHandshakeResponse;
        SaslAuthenticate: SaslAuthenticateRequest SaslAuthenticateResponse;
        DescribeUserScramCredentials: DescribeUserScramCredentialsRequest DescribeUserScramCredentialsResponse;
        AlterUserScramCredentials: AlterUserScramCredentialsRequest AlterUserScramCredentialsResponse;
        ApiVersions: ApiVersionsRequest ApiVersionsResponse;
        DescribeDelegationToken: DescribeDelegationTokenRequest DescribeDelegationTokenResponse;
        ElectLeaders: ElectLeadersRequest ElectLeadersResponse;
        DescribeClientQuotas: DescribeClientQuotasRequest DescribeClientQuotasResponse;
        DescribeQuorum: DescribeQuorumRequest DescribeQuorumResponse;
        ListConfigResources: ListConfigResourcesRequest ListConfigResourcesResponse;
        AlterConfigs: AlterConfigsResponse;
        DescribeAcls: DescribeAclsResponse;
        DescribeLogDirs: DescribeLogDirsRequest DescribeLogDirsResponse;
        ListPartitionReassignments: ListPartitionReassignmentsRequest ListPartitionReassignmentsResponse;
        DescribeProducers: DescribeProducersRequest DescribeProducersResponse;
        DescribeTransactions: DescribeTransactionsRequest DescribeTransactionsResponse;
        ListTransactions: ListTransactionsRequest ListTransactionsResponse;
    }
    agree::<AlterConfigsRequest<Config>, theirs::AlterConfigsRequest>(Api::AlterConfigs);
    let incremental = Api::IncrementalAlterConfigs;
    agree::<AlterConfigsRequest<ConfigChange>, theirs::IncrementalAlterConfigsRequest>(incremental);
    agree::<AlterConfigsResponse, theirs::IncrementalAlterConfigsResponse>(incremental);
    agree::<AclsRequest<Acl>, theirs::CreateAclsRequest>(Api::CreateAcls);
    agree::<AclFilter, theirs::DescribeAclsRequest>(Api::DescribeAcls);
    agree::<AclsRequest<AclFilter>, theirs::DeleteAclsRequest>(Api::DeleteAcls);
    agree::<AclsResponse<CreatedAcl>, theirs::CreateAclsResponse>(Api::CreateAcls);
    agree::<AclsResponse<DeletedAcls>, theirs::DeleteAclsResponse>(Api::DeleteAcls);
}

/// A request whose header the oracle encoded, with the number 9 as its body.
fn request(key: theirs::ApiKey, version: i16) -> Result<Request, FrameError> {
    let header = theirs::RequestHeader::default()
        .with_request_api_key(key as i16)
        .with_request_api_version(version)
        .with_correlation_id(7)
        .with_client_id(Some("app".into()));
    let mut frame = Vec::new();
    header.encode(&mut frame, key.request_header_version(version)).unwrap();
    frame.push(9);
    Request::parse(frame.into())
}

#[test]
fn headers_agree_with_the_oracle() {
    for api in Api::ALL {
        let key = theirs::ApiKey::try_from(*api as i16).unwrap();
        assert_eq!(format!("{key:?}"), api.name());
        for version in api.versions() {
            let request = request(key, version).unwrap();
            assert_eq!((request.client_id(), request.decode()), ("app", Ok(9_i8)));
            let mut response = Bytes::from(request.respond(&5_i8).concat());
            assert_eq!(response.get_u32() as usize, response.len());
            let header = theirs::ResponseHeader::decode(&mut response, key.response_header_version(version));
            assert_eq!((header.unwrap().correlation_id, &response[..]), (7, &[5][..]));
        }
    }
}

/// The Java client's versions are those of Kafka's schemas, from which the oracle is generated.
#[test]
fn java_4_4_selects_the_expected_versions() {
    let select = |offer: &ApiVersion| {
        let java = theirs::ApiKey::try_from(offer.api_key).unwrap().valid_versions();
        let version = java.max.min(offer.max_version);
        assert!(version >= java.min.max(offer.min_version), "{offer:?}");
        format!("{}:{version}", offer.api_key)
    };
    assert_eq!(
        ApiVersionsResponse::to(4).api_keys.iter().map(select).collect::<Vec<_>>().join(" "),
        "0:12 1:17 2:11 3:12 8:9 9:9 10:6 11:9 12:4 13:5 14:5 15:5 16:5 17:1 18:4 19:7 20:6 21:2 22:5 23:4 24:5 \
         25:4 26:5 28:5 29:3 30:3 31:3 32:4 33:2 35:4 36:2 37:3 41:3 42:2 43:2 44:1 46:0 47:0 48:1 50:0 \
         51:0 55:2 60:2 61:0 65:0 66:2 68:1 69:1 74:1 75:0 76:1 77:1 78:2 79:2 90:1 91:0 92:0"
    );
}

#[test]
fn only_api_versions_is_answered_in_an_unknown_version() {
    let response = request(theirs::ApiKey::ApiVersions, 99).unwrap().respond(&ApiVersionsResponse::to(99));
    let response =
        theirs::ApiVersionsResponse::decode(&mut Bytes::from(response.concat()).slice(8..), 0).unwrap();
    assert_eq!((response.error_code, response.api_keys.len()), (35, Api::ALL.len()));
    for (key, version, cause) in [
        (theirs::ApiKey::Fetch, 18, "client \"app\" sent Fetch in version 18, and only the versions 0 to 17"),
        (theirs::ApiKey::Vote, 0, "client \"app\" sent API key 52, which is not served"),
    ] {
        let Err(error @ FrameError::Unsupported { .. }) = request(key, version) else { panic!("{key:?}") };
        assert!(error.to_string().starts_with(cause), "{error}");
    }
}

#[test]
fn all_versions_of_kafka_3_are_served() {
    // API keys with their newest versions in Kafka 3.9, which still has all earlier versions.
    let newest = "0:11 1:17 2:9 3:12 8:9 9:9 10:6 11:9 12:4 13:5 14:5 15:5 16:5 17:1 18:4 19:7 20:6 21:2 22:5 23:4 \
                  24:5 25:4 26:4 28:4 29:3 30:3 31:3 32:4 33:2 35:4 36:2 37:3 41:3 42:2 43:2 44:1 46:0 47:0 48:1 \
                  50:0 51:0 55:2 60:1 61:0 65:0 66:1 68:0 69:0 74:0 75:0";
    let of_kafka_3 = Api::ALL.iter().filter(|api| **api < Api::ShareGroupHeartbeat);
    assert_eq!(newest.split(' ').count(), of_kafka_3.count());
    for (pair, api) in newest.split(' ').zip(Api::ALL) {
        let (key, version) = pair.split_once(':').unwrap();
        assert_eq!((key.parse(), *api.versions().start()), (Ok(*api as i16), 0));
        assert!(api.versions().contains(&version.parse().unwrap()), "{api:?}");
    }
}

#[test]
fn counts_are_bounded_by_the_bytes_left_and_in_total() {
    let read = |bytes: Vec<u8>| Vec::<Vec<i8>>::read(&mut Reader::new(bytes.into(), 0, false));
    assert!(read(i32::MAX.to_be_bytes().into()).is_err());
    let two_of = |items| Writer::new(0, false).nested(&vec![vec![0_i8; items]; 2]);
    assert!(read(two_of(ITEMS_MAX / 2 - 1)).is_ok());
    assert!(read(two_of(ITEMS_MAX / 2)).is_err());
}

#[test]
fn large_batches_are_not_copied() {
    let batch = Bytes::from(vec![1; 10_000]);
    let pieces = request(theirs::ApiKey::Fetch, 4).unwrap().respond(&Records(vec![batch.clone()]));
    assert_eq!((pieces[0].clone().get_u32(), pieces[1].as_ptr()), (10_008, batch.as_ptr()));
}
