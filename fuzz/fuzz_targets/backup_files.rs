//! Reads any bytes as a backup file, or as a part of one: the result is a valid backup or an error.
#![no_main]

use backup::{Contents, Damage, Kind, Row, Section, SectionBuilder, Sections, ShardEnd, preamble};

fn read(mut sections: Sections, bytes: &[u8], piece: usize) -> Result<Contents, Damage> {
    let mut contents = Contents::default();
    for piece in bytes.chunks(piece) {
        sections.push(piece);
        while let Some(found) = sections.take()? {
            contents.take(&found)?;
        }
    }
    sections.finish()?;
    Ok(contents)
}

// The first byte chooses how the target uses the other bytes: as they are, after a valid beginning, or as records
// with valid checksums, of the kind that the second byte chooses.
libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Some((how, bytes)) = input.split_first() else { return };
    let piece = 1 + usize::from(how >> 4) * 7;
    let _ = match how % 16 {
        0 => read(Sections::of_file(), bytes, piece),
        1 => read(Sections::of_file(), &[&preamble()[..], bytes].concat(), piece),
        2 => read(Sections::of_part(), bytes, piece),
        _ => {
            let Some((kind, bytes)) = bytes.split_first() else { return };
            let kind = Kind::ALL[usize::from(*kind) % Kind::ALL.len()];
            let shard = backup::Shard {
                keyspace: "a".into(),
                contract: "{}".into(),
                format: 2,
                ..Default::default()
            };
            let (mut filling, mut sum) = (SectionBuilder::new(Kind::Rows), ShardEnd::default());
            for key in bytes.chunks(9) {
                let row = Row { key: key.to_vec(), ..Row::default() };
                sum.count(&row);
                filling.push(&row);
            }
            let (head, records) =
                (Section::of(Kind::Shard, &shard), Section::of_content(kind, bytes.to_vec()));
            let last = filling.finish().unwrap_or_else(|| Section::of(Kind::ShardEnd, &sum));
            let sections = if kind.is_cluster() { [records, head, last] } else { [head, records, last] };
            read(Sections::of_part(), &sections.map(|section| section.encode()).concat(), piece)
        }
    };
});
