//! Listing of a group's blocks.

use storage::{
    MemFiles, Store,
    segments::{Block, block_key},
};
use types::GroupId;

use super::support::{GroupModel, apply, open};

const GROUP: GroupId = GroupId(64);

/// Stores the row of a block whose position is its rank.
fn add(store: &mut Store, model: &mut GroupModel, file: u64, rank: u64) -> Block {
    let block = Block { file, position: rank, bytes: 1, checksum: 0 };
    apply(store, model, GROUP, &block_key(file, rank), Some(block.encode()));
    block
}

#[test]
fn a_cursor_lists_the_files_that_existed_at_its_beginning() {
    let (mut store, mut model) = (open(&MemFiles::default()).unwrap(), GroupModel::default());
    assert!(store.block_cursor(GROUP).unwrap().is_at_end());
    let places = [(0, 1), (0, 2), (5, 1), (5, u64::MAX), (1 << 40, 3)];
    let blocks = places.map(|(file, rank)| add(&mut store, &mut model, file, rank));
    let first = store.block_cursor(GROUP).unwrap();
    add(&mut store, &mut model, (1 << 40) + 1, 1);
    for limit in 1..7 {
        let (mut cursor, mut listed) = (first.clone(), Vec::new());
        while !cursor.is_at_end() {
            let page = store.next_blocks(&mut cursor, limit).unwrap();
            assert!(page.len() <= limit);
            listed.extend(page);
        }
        assert_eq!(listed, blocks);
    }
}
