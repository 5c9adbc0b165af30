//! Answers that leave out the partitions which a stopped shard's transaction [holds](super::holds).

use storage::{ReadRows, StoreError};
use types::GroupId;

use super::{Step, holds::named, rows::Rows, schema::key, split};
use crate::{Answer, Bounds, Partition, Query, Refusal, UnavailablePartition};

impl Query {
    /// Whether the query reads several partitions, and [`answer_without_held`] can leave some out.
    pub fn may_omit_held(&self) -> bool {
        matches!(
            self,
            Query::Stream { .. } | Query::Backlogs { .. } | Query::Offer { .. } | Query::OfferWithin { .. }
        )
    }
}

/// Like [`answer`](super::answer), but the answer is [`Answer::Partial`] if some of its partitions are held. `home_of`
/// returns the shard that decides the transaction which holds a key.
pub fn answer_without_held(
    rows: &dyn ReadRows,
    group: GroupId,
    query: &Query,
    home_of: &dyn Fn(&[u8]) -> Option<u32>,
) -> Result<Result<Answer, Refusal>, StoreError> {
    split(Rows::new(rows, group).answer_without_held(query, home_of))
}

impl Rows<'_> {
    fn answer_without_held(&self, query: &Query, home_of: &dyn Fn(&[u8]) -> Option<u32>) -> Step<Answer> {
        let held = self.held(query, home_of)?;
        let answer = match query {
            Query::Offer { group, stream, member } => {
                self.offer_without(group, stream, member, None, &[], &held)?
            }
            Query::OfferWithin { group, stream, member, id, bounds } => {
                self.offer_without(group, stream, member, Some(*id), bounds, &held)?
            }
            query => self.answer(query)?,
        };
        Ok(answer.without(held))
    }

    /// The held partitions among those that a query reads, in its order.
    fn held(&self, query: &Query, home_of: &dyn Fn(&[u8]) -> Option<u32>) -> Step<Vec<UnavailablePartition>> {
        let mut held = Vec::new();
        match query {
            Query::Backlogs { offsets } => {
                for &(place, _) in offsets {
                    if let Some(shard) = home_of(&key::log(place).into_bytes())
                        && let Some(stream) = self.stream_by_id(place.0)?
                    {
                        held.push(UnavailablePartition { at: Partition::new(stream.name, place.1), shard });
                    }
                }
            }
            Query::Stream { stream } | Query::Offer { stream, .. } | Query::OfferWithin { stream, .. } => {
                for partition in 0..self.stream(stream)?.contract.partitions {
                    if let Some(shard) = home_of(&named(stream, partition).into_bytes()) {
                        held.push(UnavailablePartition { at: Partition::new(stream, partition), shard });
                    }
                }
            }
            _ => {}
        }
        Ok(held)
    }

    /// An offer for which the held partitions are neither offered nor idle.
    fn offer_without(
        &self,
        group: &str,
        stream: &str,
        member: &str,
        id: Option<u64>,
        elsewhere: &[(u32, Bounds)],
        held: &[UnavailablePartition],
    ) -> Step<Answer> {
        let empty = held.iter().map(|held| (held.at.partition, Bounds::default()));
        let bounds = Vec::from_iter(elsewhere.iter().copied().chain(empty));
        let mut answer = self.offer(group, stream, member, id, &bounds)?;
        if let Answer::Offer { idle, .. } = &mut answer {
            idle.retain(|(partition, _)| held.binary_search_by_key(partition, |it| it.at.partition).is_err());
        }
        Ok(answer)
    }
}
