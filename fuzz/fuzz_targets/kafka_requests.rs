//! Requests to the Kafka API, and the translations of their content.

#![no_main]

use std::fmt::Debug;

use kafka::{
    Api, Request,
    codec::{Reader, Wire, Writer},
    groups::messages as groups,
    messages::*,
    sasl::{Login, Users, bearer},
    settings::{Settings, group},
    share::{self, Locks},
};
use libfuzzer_sys::fuzz_target;
use stream::{Contract, JobSpan, Partition};

fuzz_target!(|frame: &[u8]| {
    if let Ok(request) = Request::parse(frame.to_vec().into()) {
        serve(&request);
    }
});

fn round_trip<T: Wire + PartialEq + Debug>(request: &Request) -> Option<T> {
    let message: T = request.decode().ok()?;
    let (version, flexible) = (request.version(), request.api().is_flexible(request.version()));
    let bytes = Writer::new(version, flexible).nested(&message);
    assert_eq!(T::read(&mut Reader::new(bytes.into(), version, flexible)).as_ref(), Ok(&message));
    Some(message)
}

/// Applies acknowledgements to a session with some locks. No report may name another offset.
fn acknowledge(topics: &[share::TopicById<share::AcknowledgedPartition>], may_renew: bool) {
    let (at, mut locks) = (Partition::new("jobs", 0), Locks::default());
    let spans = [1..4, 4..9, 12..100].map(|offsets| JobSpan::untaken(offsets, 0));
    locks.acquire(&at, &spans, 0, 0);
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        let batches = &partition.acknowledgement_batches;
        for report in locks.reports(&at, batches, ("g", &Contract::default()), may_renew).unwrap_or_default()
        {
            assert!(
                report.offsets.clone().all(|offset| spans.iter().any(|span| span.offsets.contains(&offset)))
            );
        }
    }
}

fn serve(request: &Request) -> Option<()> {
    let (settings, mut users) = (Settings::new(3, 1), Users::new([0; 32]));
    match request.api() {
        Api::ApiVersions => drop(round_trip::<ApiVersionsRequest>(request)),
        Api::CreateTopics => {
            let topic = round_trip::<CreateTopicsRequest>(request)?.topics.pop()?;
            settings.describe(&settings.create(&topic).ok()?);
        }
        Api::IncrementalAlterConfigs => {
            let topic = round_trip::<AlterConfigsRequest<ConfigChange>>(request)?.resources.pop()?;
            if let Ok(changes) = group::change(&topic.configs) {
                let stored = changes.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
                group::ShareSettings::of(&stored);
            }
            settings.describe(&settings.change(Contract::default(), &topic.configs).ok()?);
        }
        Api::SaslAuthenticate => {
            let bytes = round_trip::<SaslAuthenticateRequest>(request)?.auth_bytes;
            _ = bearer(&bytes);
            let mut login = Login::new("SCRAM-SHA-256")?;
            for message in bytes.split(|byte| *byte == 0) {
                login = login.step(message, &users, &[])?.1.expect("there is no user to log in as");
            }
        }
        Api::AlterUserScramCredentials => drop(users.alter(&round_trip(request)?)),
        Api::AlterConfigs => drop(round_trip::<AlterConfigsRequest<Config>>(request)),
        Api::DescribeAcls => drop(round_trip::<AclFilter>(request)),
        Api::CreateAcls => drop(round_trip::<AclsRequest<Acl>>(request)),
        Api::DeleteAcls => drop(round_trip::<AclsRequest<AclFilter>>(request)),
        Api::Produce => drop(round_trip::<ProduceRequest>(request)),
        Api::Fetch => drop(round_trip::<FetchRequest>(request)),
        Api::ListOffsets => drop(round_trip::<ListOffsetsRequest>(request)),
        Api::Metadata => drop(round_trip::<MetadataRequest>(request)),
        Api::OffsetCommit => drop(round_trip::<groups::OffsetCommitRequest>(request)),
        Api::OffsetFetch => drop(round_trip::<groups::OffsetFetchRequest>(request)),
        Api::FindCoordinator => drop(round_trip::<FindCoordinatorRequest>(request)),
        Api::JoinGroup => drop(round_trip::<groups::JoinGroupRequest>(request)),
        Api::Heartbeat => drop(round_trip::<groups::HeartbeatRequest>(request)),
        Api::LeaveGroup => drop(round_trip::<groups::LeaveGroupRequest>(request)),
        Api::SyncGroup => drop(round_trip::<groups::SyncGroupRequest>(request)),
        Api::DescribeGroups => drop(round_trip::<groups::DescribeGroupsRequest>(request)),
        Api::ListGroups => drop(round_trip::<groups::ListGroupsRequest>(request)),
        Api::SaslHandshake => drop(round_trip::<SaslHandshakeRequest>(request)),
        Api::DeleteTopics => drop(round_trip::<DeleteTopicsRequest>(request)),
        Api::DeleteRecords => drop(round_trip::<DeleteRecordsRequest>(request)),
        Api::InitProducerId => drop(round_trip::<InitProducerIdRequest>(request)),
        Api::OffsetForLeaderEpoch => drop(round_trip::<OffsetForLeaderEpochRequest>(request)),
        Api::AddPartitionsToTxn => drop(round_trip::<AddPartitionsToTxnRequest>(request)),
        Api::AddOffsetsToTxn => drop(round_trip::<AddOffsetsToTxnRequest>(request)),
        Api::EndTxn => drop(round_trip::<EndTxnRequest>(request)),
        Api::TxnOffsetCommit => drop(round_trip::<groups::TxnOffsetCommitRequest>(request)),
        Api::DescribeConfigs => drop(round_trip::<DescribeConfigsRequest>(request)),
        Api::CreatePartitions => drop(round_trip::<CreatePartitionsRequest>(request)),
        Api::DeleteGroups => drop(round_trip::<groups::DeleteGroupsRequest>(request)),
        Api::OffsetDelete => drop(round_trip::<groups::OffsetDeleteRequest>(request)),
        Api::DescribeUserScramCredentials => drop(round_trip::<DescribeUserScramCredentialsRequest>(request)),
        Api::DescribeCluster => drop(round_trip::<DescribeClusterRequest>(request)),
        Api::DescribeDelegationToken => drop(round_trip::<DescribeDelegationTokenRequest>(request)),
        Api::ElectLeaders => drop(round_trip::<ElectLeadersRequest>(request)),
        Api::DescribeClientQuotas => drop(round_trip::<DescribeClientQuotasRequest>(request)),
        Api::DescribeQuorum => drop(round_trip::<DescribeQuorumRequest>(request)),
        Api::ListConfigResources => drop(round_trip::<ListConfigResourcesRequest>(request)),
        Api::DescribeLogDirs => drop(round_trip::<DescribeLogDirsRequest>(request)),
        Api::ListPartitionReassignments => drop(round_trip::<ListPartitionReassignmentsRequest>(request)),
        Api::DescribeProducers => drop(round_trip::<DescribeProducersRequest>(request)),
        Api::DescribeTransactions => drop(round_trip::<DescribeTransactionsRequest>(request)),
        Api::ListTransactions => drop(round_trip::<ListTransactionsRequest>(request)),
        Api::ConsumerGroupHeartbeat => drop(round_trip::<groups::ConsumerGroupHeartbeatRequest>(request)),
        Api::ConsumerGroupDescribe | Api::ShareGroupDescribe => {
            drop(round_trip::<groups::ConsumerGroupDescribeRequest>(request));
        }
        Api::DescribeTopicPartitions => drop(round_trip::<DescribeTopicPartitionsRequest>(request)),
        Api::ShareGroupHeartbeat => drop(round_trip::<groups::ShareGroupHeartbeatRequest>(request)),
        Api::ShareFetch => {
            let fetch = round_trip::<share::ShareFetchRequest>(request)?;
            acknowledge(&fetch.topics, fetch.is_renew_ack);
        }
        Api::ShareAcknowledge => {
            let acknowledgement = round_trip::<share::ShareAcknowledgeRequest>(request)?;
            acknowledge(&acknowledgement.topics, acknowledgement.is_renew_ack);
        }
        Api::DescribeShareGroupOffsets => {
            drop(round_trip::<share::DescribeShareGroupOffsetsRequest>(request))
        }
        Api::AlterShareGroupOffsets => drop(round_trip::<share::AlterShareGroupOffsetsRequest>(request)),
        Api::DeleteShareGroupOffsets => drop(round_trip::<share::DeleteShareGroupOffsetsRequest>(request)),
    }
    Some(())
}
