//! The commands. Each variant of an enum starts with its number, in one byte. The arms below are the variants whose number or fields
//! differ from level 5. All others are read as they are today.

use duolog_types::FeatureLevel;
use duolog_types::bucket::BucketState;

use super::PauseCommand;
use super::bucket::{BucketStateAtOne, BucketStateAtTwo};
use super::groups::OldGroupUpdate;
use super::links::{OldLink, OldMirrorRow, OldPromotion};
use crate::StateError;
use crate::codec::{self, Input, Versioned, write_plain};
use crate::command::{
    CatalogCommand, Command, DeferredCommand, GroupCommand, LinkCommand, PartitionCommand, TransactionCommand,
};

/// The number of [`Command::Transactions`].
const TRANSACTIONS: u8 = 5;

impl Versioned for Command {
    const NAME: &'static str = "Command";

    fn write(&self, level: FeatureLevel, bytes: &mut Vec<u8>) {
        // Each founder of a split's child writes its first command, at the level of the parent.
        assert!(!level.is_legacy() || matches!(self, Self::BecomeChild(_)), "nothing is proposed at level {level}");
        write_plain(self, bytes);
    }

    fn read(level: FeatureLevel, body: &[u8]) -> Result<Self, StateError> {
        let mut input = Input::new(Self::NAME, body);
        let value = if level.is_legacy() { command(&mut input) } else { input.take() }?;
        input.end().map(|()| value)
    }
}

impl PauseCommand {
    /// `None` for every other command.
    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        let (_, body) = codec::split(body).filter(|(level, _)| level.is_legacy())?;
        match Input::new(Command::NAME, body).take_last().ok()? {
            (TRANSACTIONS, 4_u8, until) => Some(Self::Pause(until)),
            (TRANSACTIONS, 5, until) => Some(Self::Resume(until)),
            _ => None,
        }
    }
}

fn command(input: &mut Input<'_>) -> Result<Command, StateError> {
    Ok(match input.peek() {
        Some(0) => Command::Catalog(catalog(input.skip())?),
        Some(1) => Command::Partitions(partitions(input.skip())?),
        Some(2) => Command::Groups(groups(input.skip())?),
        Some(TRANSACTIONS) => Command::Transactions(transactions(input.skip())?),
        Some(8) => Command::CatalogBatch(list(input.skip(), catalog)?),
        Some(9) => Command::PartitionsBatch(list(input.skip(), partitions)?),
        Some(15..) => return Err(input.unknown_variant()),
        _ => match input.take()? {
            // A row of these levels cannot hold their result.
            Command::Deferred(DeferredCommand::Park { .. } | DeferredCommand::Resume { .. }) => {
                return Err(input.unknown_variant());
            }
            command => command,
        },
    })
}

fn list<T>(input: &mut Input<'_>, item: fn(&mut Input<'_>) -> Result<T, StateError>) -> Result<Vec<T>, StateError> {
    (0..input.take::<u64>()?).map(|_| item(input)).collect()
}

fn catalog(input: &mut Input<'_>) -> Result<CatalogCommand, StateError> {
    let put = |state: BucketState| CatalogCommand::PutBucketState(Box::new(state));
    Ok(match input.peek() {
        Some(17) => put(input.skip().take::<BucketStateAtOne>()?.into()),
        Some(18) => put(input.skip().take::<BucketStateAtTwo>()?.into()),
        Some(19) => CatalogCommand::SetExpiry { is_paused: input.skip().take()? },
        Some(20) => {
            let (state, draft): (BucketStateAtTwo, _) = input.skip().take()?;
            put(BucketState { draft: Some(draft), ..state.into() })
        }
        Some(21) => CatalogCommand::Link(link(input.skip())?),
        Some(22) => CatalogCommand::Split(input.skip().take()?),
        Some(23..) => return Err(input.unknown_variant()),
        _ => input.take()?,
    })
}

fn link(input: &mut Input<'_>) -> Result<LinkCommand, StateError> {
    Ok(match input.take::<u8>()? {
        0 => LinkCommand::Put(Box::new(input.take::<OldLink>()?.into())),
        1 => LinkCommand::Delete(input.take()?),
        2 => LinkCommand::FenceAll(vec![(input.take()?, None)]),
        3 => LinkCommand::Promote(input.take()?, input.take::<OldPromotion>()?.into()),
        _ => return Err(input.unknown_variant()),
    })
}

fn partitions(input: &mut Input<'_>) -> Result<PartitionCommand, StateError> {
    Ok(match input.peek() {
        Some(5) => {
            let (partition, row): (_, OldMirrorRow) = input.skip().take()?;
            PartitionCommand::PutMirrorRow { partition, row: row.into() }
        }
        _ => input.take()?,
    })
}

fn groups(input: &mut Input<'_>) -> Result<GroupCommand, StateError> {
    Ok(match input.peek() {
        Some(7) => GroupCommand::UpdateConsumerGroup(input.skip().take::<OldGroupUpdate>()?.into()),
        _ => input.take()?,
    })
}

fn transactions(input: &mut Input<'_>) -> Result<TransactionCommand, StateError> {
    match input.peek() {
        Some(6) => {
            input.skip();
            Ok(TransactionCommand::Restore)
        }
        // 4 and 5 are a `PauseCommand`.
        Some(4..) => Err(input.unknown_variant()),
        _ => input.take(),
    }
}
