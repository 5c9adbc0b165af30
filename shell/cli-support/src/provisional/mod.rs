//! Messages for keyspaces with `on_partition = degrade`.

pub mod notices;
pub mod words;
