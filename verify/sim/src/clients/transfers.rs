//! Accounts between which transactions move money. No transaction creates or destroys money, so the sum is 0 in
//! every state, and every read of all accounts must show that.

use keyspace::{
    Compare, Item, Keys, Outcome, Query, QueryAnswer, Relation, Target, Txn, TxnOp, TxnOutcome, TxnResult,
    prefix_range,
};
use node::Op;
use types::limits::RANGE_ITEMS_MAX;

use crate::world::{dice::Dice, failure::Violation};

const ACCOUNTS: usize = 4;
const PREFIX: &str = "account/";

/// State of an account as a client saw it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// The balance; 0 if the account does not exist.
    pub balance: i64,
    /// Revision of the last change; 0 if the account does not exist.
    pub mod_revision: u64,
}

/// A transfer between two accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    from: usize,
    to: usize,
    amount: i64,
    /// The two accounts as the client saw them. The transfer writes the new balances if neither account has changed
    /// since. `None`: the transfer increments and decrements whatever the balances are.
    seen: Option<(Account, Account)>,
}

impl Transfer {
    /// Draws a transfer by a client that last saw these accounts.
    pub fn draw(dice: &mut Dice, known: Option<&[Account]>) -> Transfer {
        let from = dice.below(ACCOUNTS as u64) as usize;
        let to = (from + 1 + dice.below(ACCOUNTS as u64 - 1) as usize) % ACCOUNTS;
        let amount = 1 + dice.below(100) as i64;
        let compare = dice.chance(700);
        let seen = known.filter(|_| compare).map(|known| (known[from], known[to]));
        Transfer { from, to, amount, seen }
    }

    /// Returns the transfer's operation.
    pub fn op(&self) -> Op {
        let (from, to) = (key(self.from), key(self.to));
        let Some((old_from, old_to)) = self.seen else {
            let then = vec![
                TxnOp::Increment { key: from, by: -self.amount },
                TxnOp::Increment { key: to, by: self.amount },
            ];
            return Op::from(Txn { then, ..Txn::default() });
        };
        let compare = |key: &[u8], account: Account| Compare {
            keys: Keys::One(key.to_vec()),
            target: Target::ModRevision(account.mod_revision),
            relation: Relation::Equal,
        };
        let compares = vec![compare(&from, old_from), compare(&to, old_to)];
        let put = |key: Vec<u8>, balance: i64| TxnOp::put(key, balance.to_string());
        let then = vec![put(from, old_from.balance - self.amount), put(to, old_to.balance + self.amount)];
        Op::from(Txn { compares, then, otherwise: vec![] })
    }
}

fn key(account: usize) -> Vec<u8> {
    format!("{PREFIX}{account}").into_bytes()
}

/// Returns an operation that reads all accounts.
pub fn audit(by_range: bool) -> Op {
    if by_range {
        let range = prefix_range(PREFIX.as_bytes());
        return Op::Query(Query::Range {
            range,
            limit: RANGE_ITEMS_MAX,
            keys_only: false,
            descending: false,
        });
    }
    let then = (0..ACCOUNTS).map(|account| TxnOp::Get { key: key(account) }).collect();
    Op::from(Txn { then, ..Txn::default() })
}

/// Returns whether the transfer took place; `false` if the accounts had changed. `None` if the outcome is neither.
pub fn check(outcome: &Outcome) -> Option<bool> {
    match outcome {
        Outcome::Txn(TxnOutcome::Done { succeeded, results, .. }) => {
            (results.len() == 2 || !succeeded).then_some(*succeeded)
        }
        _ => None,
    }
}

/// Returns the accounts in a response; `None` if the response does not match [`audit`].
pub fn accounts(answer: &QueryAnswer) -> Option<Vec<Account>> {
    let account = |row: &storage::Row| {
        let balance = std::str::from_utf8(&row.value).ok()?.parse().ok()?;
        Some(Account { balance, mod_revision: row.mod_revision })
    };
    match answer {
        QueryAnswer::Txn(TxnOutcome::Done { results, .. }) => results
            .iter()
            .map(|result| match result {
                TxnResult::Get { row: None } => Some(Account::default()),
                TxnResult::Get { row: Some(row) } => account(row),
                _ => None,
            })
            .collect(),
        QueryAnswer::Range { items, next: None, .. } => (0..ACCOUNTS)
            .map(|number| match items.iter().find(|item: &&Item| item.key == key(number)) {
                None => Some(Account::default()),
                Some(item) => account(&item.row),
            })
            .collect(),
        _ => None,
    }
}

/// Checks that no money was created or lost.
///
/// # Errors
/// If the sum of all balances is not 0.
pub fn check_sum(accounts: &[Account]) -> Result<(), Violation> {
    let sum: i64 = accounts.iter().map(|account| account.balance).sum();
    if sum == 0 {
        return Ok(());
    }
    Err(Violation::safety("transfers_keep_the_sum", format!("the accounts sum to {sum}: {accounts:?}")))
}
