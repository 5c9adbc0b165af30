//! Small clients of the HTTP and Redis APIs.

use std::time::{Duration, Instant};

use reqwest::{Client, Response, header::HeaderMap};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use crate::support::Running;

/// A generous limit, since elections are slow on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A response. A body that is not JSON is a string.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Value,
}

impl Answer {
    /// The body, which must have come with this status.
    #[track_caller]
    pub fn with(self, status: u16) -> Value {
        assert_eq!(self.status, status, "{self:?}");
        self.body
    }

    /// The ID of a provisional write.
    #[track_caller]
    pub fn id(self) -> String {
        self.with(202)["provisional"]["id"].as_str().unwrap().to_owned()
    }
}

/// Sends `METHOD PATH [BODY]`. A relative path is below `/v1/keyspaces/`.
async fn begin(node: &Running, line: &str, headers: &[(&str, &str)]) -> Response {
    let (method, rest) = line.split_once(' ').unwrap();
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let url = node.url(if path.starts_with('/') { "" } else { "/v1/keyspaces/" }) + path;
    let mut request =
        Client::new().request(method.parse().unwrap(), url).header("quorate-timeout-ms", "30000");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(body.to_owned()).send().await.unwrap()
}

pub async fn send_with(node: &Running, line: &str, headers: &[(&str, &str)]) -> Answer {
    let response = begin(node, line, headers).await;
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let text = response.text().await.unwrap();
    Answer { status, headers, body: serde_json::from_str(&text).unwrap_or(Value::String(text)) }
}

pub async fn send(node: &Running, line: &str) -> Answer {
    send_with(node, line, &[]).await
}

/// Polls until the response meets a condition.
pub async fn until(node: &Running, line: &str, holds: fn(&Answer) -> bool) -> Value {
    let end = Instant::now() + PATIENCE;
    loop {
        let answer = send(node, line).await;
        if holds(&answer) {
            return answer.body;
        }
        assert!(Instant::now() < end, "{line}: {answer:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// The values of the named fields, as an array. `a/b` is a nested field.
pub fn fields(object: &Value, names: &str) -> Value {
    let field =
        |name| object.pointer(&format!("/{name}")).unwrap_or_else(|| panic!("no {name} in {object}")).clone();
    names.split(' ').map(field).collect()
}

/// A stream of server-sent events.
pub struct Events(Response, String);

impl Events {
    pub async fn open(node: &Running, line: &str, headers: &[(&str, &str)]) -> Events {
        let response = begin(node, line, headers).await;
        assert_eq!(response.status(), 200, "{line}");
        Events(response, String::new())
    }

    /// ID and data of the next event with this name.
    pub async fn next(&mut self, name: &str) -> (Option<String>, Value) {
        let Events(response, text) = self;
        let find = async {
            loop {
                let rest = text.split_once(&format!("event: {name}\n")).map(|(_, rest)| rest.to_owned());
                if let Some((event, rest)) = rest.as_ref().and_then(|rest| rest.split_once("\n\n")) {
                    rest.clone_into(text);
                    let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name));
                    return (field("id: ").map(str::to_owned), field("data: ").unwrap().parse().unwrap());
                }
                let chunk = response.chunk().await.unwrap().unwrap_or_else(|| panic!("no {name} in {text}"));
                text.push_str(&String::from_utf8_lossy(&chunk));
            }
        };
        timeout(PATIENCE, find).await.expect(name)
    }
}

/// The replies to Redis commands. `|` separates lines.
pub async fn redis(node: &Running, commands: &str) -> String {
    let mut stream = TcpStream::connect(node.ready.redis.unwrap()).await.unwrap();
    stream.write_all(format!("{commands}|QUIT|").replace('|', "\r\n").as_bytes()).await.unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).await.unwrap();
    replies.replace("\r\n", "|").strip_suffix("|+OK|").unwrap().to_owned()
}
