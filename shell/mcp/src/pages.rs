//! Responses that end after as many items as fit. Their size is that of the message, where the JSON is escaped again.

use base64::{Engine, prelude::BASE64_STANDARD};
use quorate::api::binary::Text;
use serde_json::{Value, json};

/// Largest number of items on a page.
pub const PAGE_MAX: u32 = 200;
/// Largest response. The protocol's TypeScript SDK closes the connection at a message of 10 MiB.
pub const RESPONSE_BYTES_MAX: usize = 9 * 1024 * 1024;
/// Size up to which a page is never cut, since a further call would cost more.
const UNCUT_BYTES: usize = 4 * 1024;
/// Length up to which valid UTF-8 is always shown as text.
const TEXT_BYTES: usize = 256 * 1024;

/// The items that a tool has found.
pub struct Page {
    items: usize,
    /// Builds the response with so many items, and with the place at which the next call continues.
    response: Box<dyn Fn(usize) -> Value + Send>,
}

impl Page {
    pub fn new(items: usize, response: impl Fn(usize) -> Value + Send + 'static) -> Page {
        Page { items, response: Box::new(response) }
    }

    /// A response that cannot be cut.
    pub fn whole(response: Value) -> Page {
        Page::new(0, move |_| response.clone())
    }

    /// The longest response within `room` bytes. It has the first item in any case, so that the agent makes progress.
    ///
    /// # Errors
    /// If that item exceeds [`RESPONSE_BYTES_MAX`].
    pub fn cut(&self, room: usize) -> Result<String, String> {
        let text = |items| (self.response)(items).to_string();
        let whole = text(self.items);
        if fits(&whole, room) {
            return Ok(whole);
        }
        let counts = Vec::from_iter(2..self.items);
        let items = self.items.min(1) + counts.partition_point(|items| fits(&text(*items), room));
        let cut = text(items);
        if fits(&cut, RESPONSE_BYTES_MAX) {
            return Ok(cut);
        }
        let response = (self.response)(items);
        let skip = ["position", "next"].into_iter().find_map(|name| Some((name, response.get(name)?)));
        Err(format!(
            "not done: the first item needs more than the {RESPONSE_BYTES_MAX} bytes of a response; ask for less{}",
            skip.map(|(name, place)| format!(", or skip it: the {name} after it is {place}"))
                .unwrap_or_default()
        ))
    }
}

/// Whether a response may be sent with so many bytes left in the budget.
pub fn fits(text: &str, room: usize) -> bool {
    message_bytes(text) <= room.clamp(UNCUT_BYTES, RESPONSE_BYTES_MAX)
}

/// The length of a text inside a JSON message.
pub fn message_bytes(text: &str) -> usize {
    json!(text).to_string().len()
}

/// Bytes as text, or in base64 if they are not UTF-8. A long run of control characters, such as a sparse bitmap, is in
/// base64 too, because each would take seven bytes.
pub fn text_or_base64(bytes: &[u8]) -> Value {
    let text = json!(Text::from(bytes));
    if bytes.len() > TEXT_BYTES && message_bytes(&text.to_string()) > 5 * bytes.len() {
        return json!({"base64": BASE64_STANDARD.encode(bytes)});
    }
    text
}

/// An object without its null fields.
pub fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(items: usize, item: String) -> Page {
        Page::new(items, move |count| json!({"items": vec![&item; count], "next": count}))
    }

    #[test]
    fn a_page_has_as_many_escaped_items_as_fit_and_at_least_one() {
        let page = page(9, "\"".repeat(2_500));
        for (room, items) in [(0, 1), (20_000, 1), (21_000, 2), (81_000, 8), (usize::MAX, 9)] {
            assert_eq!(page.cut(room).unwrap().parse::<Value>().unwrap()["next"], items, "{room}");
        }
    }

    #[test]
    fn an_item_beyond_any_message_is_refused_with_its_successor() {
        let refusal = page(1, "x".repeat(RESPONSE_BYTES_MAX)).cut(usize::MAX).unwrap_err();
        assert!(refusal.ends_with("the next after it is 1"), "{refusal}");
    }
}
