//! The declaration of a request's or a response's body.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

/// Returns a body's schema, and adds the components that it refers to.
type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// A body with its meaning.
pub(crate) struct Content {
    /// One or more sentences. A request's body needs none if its fields explain it.
    pub(crate) description: &'static str,
    /// The schema for each media type.
    pub(crate) media: Vec<(&'static str, SchemaFn)>,
    pub(crate) headers: ResponseHeaders,
}

/// The headers that a response has.
#[derive(Clone, Copy)]
pub(crate) enum ResponseHeaders {
    /// The receipt's headers, if the JSON body has a receipt.
    Body,
    /// The receipt's headers, and the key's revisions.
    Key,
    /// The receipt of the first event.
    Events,
}

impl Content {
    /// A JSON body of this type.
    pub(crate) fn json<T: JsonSchema>(description: &'static str) -> Content {
        Content::empty(description).or("application/json", SchemaGenerator::subschema_for::<T>)
    }

    /// Any bytes.
    pub(crate) fn bytes(description: &'static str) -> Content {
        let schema: SchemaFn = |_| json_schema!({"type": "string", "format": "binary"});
        Content::empty(description).or("application/octet-stream", schema)
    }

    /// Text of this media type.
    pub(crate) fn text(media_type: &'static str, description: &'static str) -> Content {
        Content::empty(description).or(media_type, SchemaGenerator::subschema_for::<String>)
    }

    /// A stream of server-sent events.
    pub(crate) fn events(description: &'static str) -> Content {
        Content { headers: ResponseHeaders::Events, ..Content::empty(description) }.or_events()
    }

    /// No body.
    pub(crate) fn empty(description: &'static str) -> Content {
        Content { description, media: Vec::new(), headers: ResponseHeaders::Body }
    }

    /// Adds server-sent events as an alternative, for a client that accepts them.
    pub(crate) fn or_events(self) -> Content {
        self.or("text/event-stream", |_| json_schema!({}))
    }

    /// Adds the headers of a response about one key.
    pub(crate) fn with_key_headers(self) -> Content {
        Content { headers: ResponseHeaders::Key, ..self }
    }

    fn or(mut self, media_type: &'static str, schema: SchemaFn) -> Content {
        self.media.push((media_type, schema));
        self
    }
}
