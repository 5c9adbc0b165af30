//! Writer of databases in bbolt's format, version 2. Each bucket is a tree of pages, written bottom up, page after
//! page. Memory holds one page of each level, and the output that is not written yet.
//!
//! A page begins with its number, its kind, the number of its elements, and the number of overflow pages that
//! follow it. Then come the elements, each with the offset of its key, and after them the keys and values. A branch
//! page has the first key below each child. Pages 0 and 1 name the root page, page 2 lists the free pages: none.
//! All numbers are little-endian. (bbolt, `internal/common/page.go`, `meta.go`.)

use storage::{DiskError, File};

/// Size of a page. It is recorded in the file, so readers may have another page size themselves.
pub const PAGE_BYTES: usize = 4096;
/// Size of the write buffer.
pub const BUFFER_BYTES: usize = 1024 * 1024;
const HEAD_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE: u16 = 0x10;
/// Flag of a leaf's element whose value is the root of a bucket.
const BUCKET: u32 = 0x01;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Minimum number of elements on a full branch page. The page may have to give one element to the next page, and must
/// keep two.
const BRANCH_ELEMENTS_MIN: usize = 3;
/// Number of the first page of a tree.
const FIRST_PAGE: u64 = 3;

/// A database file that is being written.
pub struct Database<'a> {
    file: &'a dyn File,
    /// Number of the next page.
    next: u64,
    /// Earlier pages that are not written yet.
    waiting: Vec<u8>,
}

impl<'a> Database<'a> {
    /// A database without buckets in an empty file.
    pub fn create(file: &'a dyn File) -> Database<'a> {
        Database { file, next: FIRST_PAGE, waiting: Vec::new() }
    }

    /// Completes the file with these buckets, given by name and root page and ordered by name. Returns the file's
    /// length.
    pub fn finish(mut self, buckets: &[(&str, u64)]) -> Result<u64, DiskError> {
        let mut root = Bucket::default();
        for (name, page) in buckets {
            root.put_element(&mut self, BUCKET, name.as_bytes(), &[*page, 0].map(u64::to_le_bytes).concat())?;
        }
        let root = root.finish(&mut self)?;
        self.flush()?;
        let mut head = Vec::with_capacity(FIRST_PAGE as usize * PAGE_BYTES);
        for number in [0, 1] {
            // Readers use the meta page of the later transaction; both are equal here.
            let begin = begin_page(&mut head, number, META, 0, 0);
            meta(&mut head, root, self.next, number);
            head.resize(begin + PAGE_BYTES, 0);
        }
        begin_page(&mut head, 2, FREE, 0, 0);
        head.resize(FIRST_PAGE as usize * PAGE_BYTES, 0);
        self.file.write_at(0, &head)?;
        Ok(self.next * PAGE_BYTES as u64)
    }

    /// Writes a page, and returns its number.
    fn page(&mut self, kind: u16, elements: &[Element]) -> Result<u64, DiskError> {
        let data: usize = elements.iter().map(|element| element.key.len() + element.value.len()).sum();
        let bytes = HEAD_BYTES + elements.len() * ELEMENT_BYTES + data;
        let pages = bytes.div_ceil(PAGE_BYTES);
        let number = self.next;
        let begin = begin_page(&mut self.waiting, number, kind, elements.len(), pages - 1);
        let mut distance = elements.len() * ELEMENT_BYTES;
        for Element { key, value, flags, child } in elements {
            let (distance_, key_bytes) = (distance as u32, key.len() as u32);
            if kind == BRANCH {
                self.waiting.extend([distance_, key_bytes].map(u32::to_le_bytes).as_flattened());
                self.waiting.extend(child.to_le_bytes());
            } else {
                let numbers = [*flags, distance_, key_bytes, value.len() as u32];
                self.waiting.extend(numbers.map(u32::to_le_bytes).as_flattened());
            }
            distance = distance - ELEMENT_BYTES + key.len() + value.len();
        }
        for element in elements {
            self.waiting.extend_from_slice(&element.key);
            self.waiting.extend_from_slice(&element.value);
        }
        self.waiting.resize(begin + pages * PAGE_BYTES, 0);
        self.next += pages as u64;
        if self.waiting.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(number)
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        let end = self.next * PAGE_BYTES as u64;
        self.file.write_at(end - self.waiting.len() as u64, &self.waiting)?;
        self.waiting.clear();
        Ok(())
    }
}

/// Appends the header of a page, and returns its position.
fn begin_page(bytes: &mut Vec<u8>, number: u64, kind: u16, elements: usize, further: usize) -> usize {
    let begin = bytes.len();
    bytes.extend(number.to_le_bytes());
    bytes.extend(kind.to_le_bytes());
    bytes.extend((elements as u16).to_le_bytes());
    bytes.extend((further as u32).to_le_bytes());
    begin
}

fn meta(bytes: &mut Vec<u8>, root: u64, pages: u64, transaction: u64) {
    let begin = bytes.len();
    bytes.extend([MAGIC, VERSION, PAGE_BYTES as u32, 0].map(u32::to_le_bytes).as_flattened());
    let free = FIRST_PAGE - 1;
    bytes.extend([root, 0, free, pages, transaction].map(u64::to_le_bytes).as_flattened());
    let sum = fnv_1a(&bytes[begin..]);
    bytes.extend(sum.to_le_bytes());
}

/// 64-bit FNV-1a, bbolt's checksum of meta pages.
pub(super) fn fnv_1a(bytes: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// An element of a page: in a leaf, a key with its value; in a branch, the first key below a child.
#[derive(Debug)]
struct Element {
    key: Vec<u8>,
    value: Vec<u8>,
    flags: u32,
    child: u64,
}

impl Element {
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value.len()
    }
}

/// A page that is being filled.
#[derive(Debug, Default)]
struct OpenPage {
    elements: Vec<Element>,
    bytes: usize,
}

impl OpenPage {
    /// Whether the element fits on this page. The first `always` elements fit whatever their length.
    fn has_room(&self, element: &Element, always: usize) -> bool {
        self.elements.len() < always || HEAD_BYTES + self.bytes + element.bytes() <= PAGE_BYTES
    }

    fn push(&mut self, element: Element) {
        self.bytes += element.bytes();
        self.elements.push(element);
    }
}

/// A level of branch pages: the page that is being filled, and the full one before it. That page is held back so
/// that the last page of the level can take an element from it, since each branch of bbolt needs at least two
/// children.
#[derive(Debug, Default)]
struct Level {
    full: Option<OpenPage>,
    filling: OpenPage,
}

/// A bucket that is being written, in key order.
#[derive(Debug, Default)]
pub struct Bucket {
    leaf: OpenPage,
    levels: Vec<Level>,
}

impl Bucket {
    /// Adds a key, which must come after all earlier ones.
    pub fn put(&mut self, database: &mut Database<'_>, key: &[u8], value: &[u8]) -> Result<(), DiskError> {
        self.put_element(database, 0, key, value)
    }

    fn put_element(
        &mut self,
        database: &mut Database<'_>,
        flags: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), DiskError> {
        let element = Element { key: key.to_vec(), value: value.to_vec(), flags, child: 0 };
        if let Some(last) = self.leaf.elements.last() {
            assert!(last.key < element.key, "keys come in order");
        }
        if !self.leaf.has_room(&element, 1) {
            let full = std::mem::take(&mut self.leaf);
            self.write(database, LEAF, &full, 0)?;
        }
        self.leaf.push(element);
        Ok(())
    }

    /// Completes the bucket, and returns the number of its root page.
    pub fn finish(mut self, database: &mut Database<'_>) -> Result<u64, DiskError> {
        let leaf = std::mem::take(&mut self.leaf);
        if self.levels.is_empty() {
            return database.page(LEAF, &leaf.elements);
        }
        self.write(database, LEAF, &leaf, 0)?;
        let mut number = 0;
        loop {
            let Level { full, mut filling } = std::mem::take(&mut self.levels[number]);
            let Some(mut full) = full else { return database.page(BRANCH, &filling.elements) };
            if filling.elements.len() < 2 {
                filling.elements.splice(0..0, full.elements.pop());
            }
            self.write(database, BRANCH, &full, number + 1)?;
            self.write(database, BRANCH, &filling, number + 1)?;
            number += 1;
        }
    }

    /// Writes a page, and adds it to the level above.
    fn write(
        &mut self,
        database: &mut Database<'_>,
        kind: u16,
        page: &OpenPage,
        above: usize,
    ) -> Result<(), DiskError> {
        let child = database.page(kind, &page.elements)?;
        let key = page.elements.first().map(|element| element.key.clone()).unwrap_or_default();
        let element = Element { key, value: Vec::new(), flags: 0, child };
        if self.levels.len() == above {
            self.levels.push(Level::default());
        }
        if !self.levels[above].filling.has_room(&element, BRANCH_ELEMENTS_MIN) {
            let level = &mut self.levels[above];
            let filled = std::mem::take(&mut level.filling);
            if let Some(full) = level.full.replace(filled) {
                self.write(database, BRANCH, &full, above + 1)?;
            }
        }
        self.levels[above].filling.push(element);
        Ok(())
    }
}
