//! Prebuilt submit requests, single or batch, in which only the task numbers and due times are
//! rewritten.

use serde_json::{Value, json};

/// Digits of the task number in an id.
const NUMBER_DIGITS: usize = 10;
/// Digits of a time in epoch milliseconds.
const DUE_DIGITS: usize = 13;
/// Size of a task's payload, the same as in published benchmark comparisons.
const PAYLOAD_BYTES: usize = 200;

/// Target URL for tasks that are never meant to be delivered. Nothing listens there.
pub const UNREACHABLE_URL: &str = "http://127.0.0.1:9/";

/// The properties shared by all submit requests that the load generator sends in one benchmark run.
#[derive(Clone, Debug)]
pub struct RequestSpec {
    pub app: String,
    /// The tasks' target, as JSON.
    pub target: String,
    pub token: Option<String>,
    /// Batch size; `None` submits one task per request.
    pub lines: Option<usize>,
}

/// A serialised request, with the offsets of its task numbers and due times.
#[derive(Clone, Debug)]
pub struct RequestTemplate {
    bytes: Vec<u8>,
    ids: Vec<usize>,
    dues: Vec<usize>,
}

impl RequestSpec {
    /// Creates a spec for single-task submits.
    pub fn new(app: &str, url: &str, token: Option<String>) -> RequestSpec {
        RequestSpec {
            app: app.to_owned(),
            target: format!(r#"{{"http":{{"url":"{url}","body":{}}}}}"#, payload()),
            token,
            lines: None,
        }
    }

    /// Sends the submitted tasks to a worker queue instead of a URL.
    pub fn for_queue(self, queue: &str) -> RequestSpec {
        let target = format!(r#"{{"queue":"{queue}","payload":{}}}"#, payload());
        RequestSpec { target, ..self }
    }

    /// Sets the batch size.
    pub fn with_lines(self, lines: usize) -> RequestSpec {
        let lines = Some(lines);
        RequestSpec { lines, ..self }
    }

    /// Returns the number of tasks per request.
    pub fn tasks(&self) -> u64 {
        self.lines.unwrap_or(1) as u64
    }

    /// Builds the request.
    pub fn template(&self) -> RequestTemplate {
        let line = self.task();
        let lines = self.lines.unwrap_or(1);
        let (path, media) = match self.lines {
            None => ("/v1/tasks", "application/json"),
            Some(_) => ("/v1/tasks/batch", "application/x-ndjson"),
        };
        let token = self.token.as_ref().map_or(String::new(), |token| {
            format!("authorization: Bearer {token}\r\n")
        });
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-type: {media}\r\n{token}\
             content-length: {}\r\n\r\n",
            (line.len() + 1) * lines
        );
        let mut template = RequestTemplate {
            bytes: head.into_bytes(),
            ids: Vec::with_capacity(lines),
            dues: Vec::with_capacity(2 * lines),
        };
        for _ in 0..lines {
            template.push(&line);
        }
        template
    }

    /// Returns a task as JSON, with zeros as placeholders for its number and due time.
    fn task(&self) -> String {
        let (number, due) = ("0".repeat(NUMBER_DIGITS), "0".repeat(DUE_DIGITS));
        let (app, target) = (&self.app, &self.target);
        format!(r#"{{"id":"t-{number}-{due}","due_at":{due},"app":"{app}","target":{target}}}"#)
    }
}

impl RequestTemplate {
    fn push(&mut self, line: &str) {
        let id = self.bytes.len() + r#"{"id":"t-"#.len();
        let in_id = id + NUMBER_DIGITS + 1;
        self.ids.push(id);
        self.dues.push(in_id);
        self.dues.push(in_id + DUE_DIGITS + r#"","due_at":"#.len());
        self.bytes.extend_from_slice(line.as_bytes());
        self.bytes.push(b'\n');
    }

    /// Writes consecutive task numbers, starting at `first`, and the due times given by `due_ms`
    /// into the prebuilt request. The due time is also written into each task id, so that the
    /// benchmark's receiver can measure lateness without trusting the server.
    pub fn fill(&mut self, first: u64, due_ms: impl Fn(u64) -> u64) -> &[u8] {
        for line in 0..self.ids.len() {
            let number = first + line as u64;
            let due = due_ms(number);
            write_digits(&mut self.bytes, self.ids[line], NUMBER_DIGITS, number);
            write_digits(&mut self.bytes, self.dues[2 * line], DUE_DIGITS, due);
            write_digits(&mut self.bytes, self.dues[2 * line + 1], DUE_DIGITS, due);
        }
        &self.bytes
    }
}

fn write_digits(bytes: &mut [u8], at: usize, digits: usize, mut number: u64) {
    for digit in bytes[at..at + digits].iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Returns a task's payload as JSON.
pub fn payload() -> String {
    let fill = "x".repeat(PAYLOAD_BYTES - r#"{"fill":""}"#.len());
    format!(r#"{{"fill":"{fill}"}}"#)
}

/// Returns the JSON to submit one task with default settings.
pub fn task_json(app: &str, id: &str, due_ms: u64, url: &str) -> Value {
    json!({ "app": app, "id": id, "due_at": due_ms, "target": { "http": { "url": url } } })
}

/// Formats a task id that [`parse_task_id`] can parse.
pub fn task_id(number: u64, due_ms: u64) -> String {
    format!("t-{number:0NUMBER_DIGITS$}-{due_ms:0DUE_DIGITS$}")
}

/// Extracts the task number and due time from an id.
pub fn parse_task_id(id: &[u8]) -> Option<(u64, u64)> {
    let text = std::str::from_utf8(id).ok()?.strip_prefix("t-")?;
    let (number, due) = text.split_once('-')?;
    Some((number.parse().ok()?, due.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::super::http_parser::{head_end, header, parse_decimal};
    use super::*;

    fn spec(lines: Option<usize>) -> RequestSpec {
        RequestSpec {
            lines,
            ..RequestSpec::new("bench", UNREACHABLE_URL, Some("secret".into()))
        }
    }

    #[test]
    fn template_rewrites_numbers_and_due_times() {
        let mut template = spec(Some(3)).template();
        template.fill(7, |n| 1_000_000_000_000 + n);
        let bytes = template.fill(998, |n| 1_790_000_000_000 + n).to_vec();
        let end = head_end(&bytes).unwrap();
        let (head, body) = bytes.split_at(end);
        let length = header(head, b"content-length").and_then(parse_decimal);
        assert_eq!(length, Some(body.len()));
        assert_eq!(header(head, b"authorization"), Some(&b"Bearer secret"[..]));
        let lines: Vec<serde_json::Value> = serde_json::Deserializer::from_slice(body)
            .into_iter()
            .collect::<Result<_, _>>()
            .unwrap();
        for (line, n) in lines.iter().zip(998..) {
            let id = line["id"].as_str().unwrap();
            assert_eq!(
                parse_task_id(id.as_bytes()),
                Some((n, 1_790_000_000_000 + n))
            );
            assert_eq!(line["due_at"], 1_790_000_000_000 + n);
        }
        assert_eq!(lines.len(), 3);
    }

    #[test]
    fn payload_has_expected_size() {
        let mut template = spec(None).template();
        let bytes = template.fill(1, |_| 1_790_000_000_000);
        let body = &bytes[head_end(bytes).unwrap()..];
        let task: serde_json::Value = serde_json::from_slice(body).unwrap();
        let payload = task["target"]["http"]["body"].to_string();
        assert_eq!(payload.len(), PAYLOAD_BYTES);
    }

    #[test]
    fn rejects_foreign_task_ids() {
        assert_eq!(parse_task_id(b"t-1-2"), Some((1, 2)));
        assert_eq!(parse_task_id(b"order-17"), None);
        assert_eq!(parse_task_id(b"t-1"), None);
    }
}
