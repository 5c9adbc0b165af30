//! Headers of requests and responses. On a connection each is preceded by its size in four bytes.

use bytes::{Bytes, BytesMut};

use crate::{
    Api,
    codec::{DecodeError, Reader, Wire, Writer},
};

/// Largest request, in bytes, as in Kafka.
pub const REQUEST_BYTES_MAX: usize = 100 * 1024 * 1024;

/// A request for which the protocol has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The bytes are not a request.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    /// The key or the version is not served.
    #[error("client {client_id:?} sent {}", unserved(*.key, *.version))]
    Unsupported {
        /// The start of the client's name for itself.
        client_id: String,
        /// The API key.
        key: i16,
        /// The request's version.
        version: i16,
    },
}

/// Names a request that is not served, and the next step.
fn unserved(key: i16, version: i16) -> String {
    let Some(api) = Api::from_key(key) else {
        return format!("API key {key}, which is not served; docs/reference/kafka.md lists the requests");
    };
    let (name, newest) = (api.name(), *api.versions().end());
    format!(
        "{name} in version {version}, and only the versions 0 to {newest} are served; let the client negotiate \
         versions, or pin it to Kafka 3.9 or earlier"
    )
}

/// A request whose header is decoded. It has no `Debug`, since the body may contain a password.
pub struct Request {
    api: Api,
    correlation_id: i32,
    client_id: String,
    body: Reader,
}

impl Request {
    /// Decodes the header of a request, given without its size. ApiVersions is accepted in every version, since its
    /// response tells the client which versions exist.
    pub fn parse(frame: Bytes) -> Result<Request, FrameError> {
        let mut header = Reader::new(frame, 0, false);
        let (key, version) = (i16::read(&mut header)?, i16::read(&mut header)?);
        let (correlation_id, mut client_id) = (i32::read(&mut header)?, String::read(&mut header)?);
        let is_offered = |api: &Api| api.versions().contains(&version);
        let Some(api) = Api::from_key(key).filter(|api| is_offered(api) || *api == Api::ApiVersions) else {
            client_id.truncate(client_id.floor_char_boundary(128));
            return Err(FrameError::Unsupported { client_id, key, version });
        };
        let mut body = Reader::new(header.rest(), version, is_offered(&api) && api.is_flexible(version));
        body.tagged(&mut |_, _| Ok(()))?;
        Ok(Request { api, correlation_id, client_id, body })
    }

    /// The kind of request.
    pub fn api(&self) -> Api {
        self.api
    }

    /// The request's version.
    pub fn version(&self) -> i16 {
        self.body.version()
    }

    /// Whether the version is served. Only ApiVersions can arrive in other versions.
    pub fn is_served(&self) -> bool {
        self.api.versions().contains(&self.version())
    }

    /// The client's name for itself.
    pub fn client_id(&self) -> &str {
        &self.client_id
    }

    /// Decodes the body. Bytes after its end are ignored, as in Kafka.
    pub fn decode<T: Wire>(&self) -> Result<T, DecodeError> {
        T::read(&mut self.body.clone())
    }

    /// Encodes the response with its size and header.
    pub fn respond(&self, message: &impl Wire) -> Vec<Bytes> {
        let negotiates = self.api == Api::ApiVersions;
        let version = if negotiates && !self.is_served() { 0 } else { self.version() };
        let mut writer = Writer::new(version, self.api.is_flexible(version));
        0_i32.write(&mut writer);
        self.correlation_id.write(&mut writer);
        if !negotiates {
            writer.tagged(&[]);
        }
        message.write(&mut writer);
        with_size(writer.finish())
    }
}

/// Fills in the size, for which the first piece has a placeholder.
fn with_size(mut pieces: Vec<Bytes>) -> Vec<Bytes> {
    let size = pieces.iter().map(Bytes::len).sum::<usize>() - 4;
    let mut first = BytesMut::from(std::mem::take(&mut pieces[0]));
    first[..4].copy_from_slice(&(size as u32).to_be_bytes());
    pieces[0] = first.freeze();
    pieces
}
