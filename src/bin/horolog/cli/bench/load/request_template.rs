//! Prebuilt submit requests, single or batch, in which only the fields that differ between tasks
//! are rewritten.

use serde_json::{Value, json};

use super::workload::{
    DUE_DIGITS, LABEL_KEY, NAME_PLACEHOLDER, Workload, rewrite_label, rewrite_name, write_digits,
};

/// Target URL for tasks that are never meant to be delivered. Nothing listens there.
pub const UNREACHABLE_URL: &str = "http://127.0.0.1:9/";

/// The properties shared by all submit requests that the load generator sends in one benchmark run.
#[derive(Clone, Debug)]
pub struct RequestSpec {
    pub workload: Workload,
    pub app: String,
    /// The tasks' target as JSON: the text before the payload, and the text after it.
    pub target: (String, &'static str),
    pub token: Option<String>,
    /// Batch size; `None` submits one task per request.
    pub lines: Option<usize>,
    /// A [`NAME_PLACEHOLDER`] in the application or the target takes this many values in turn.
    pub names: u64,
}

/// A serialised request whose lines all have the same layout.
#[derive(Clone, Debug)]
pub struct RequestTemplate {
    workload: Workload,
    names: u64,
    bytes: Vec<u8>,
    /// Offset of the first line.
    body: usize,
    layout: LineLayout,
}

/// The length of a task's line, and the offsets of its variable fields.
#[derive(Clone, Copy, Debug)]
struct LineLayout {
    length: usize,
    id: usize,
    due: usize,
    label: Option<usize>,
    name: Option<usize>,
    payload: usize,
}

impl RequestSpec {
    /// Creates a spec for single-task submits.
    pub fn new(workload: Workload, app: &str, url: &str, token: Option<String>) -> RequestSpec {
        RequestSpec {
            workload,
            app: app.to_owned(),
            target: (format!(r#"{{"http":{{"url":"{url}","body":"#), "}}"),
            token,
            lines: None,
            names: 1,
        }
    }

    /// Sends the submitted tasks to a worker queue instead of a URL.
    pub fn for_queue(self, queue: &str) -> RequestSpec {
        let target = (format!(r#"{{"queue":"{queue}","payload":"#), "}");
        RequestSpec { target, ..self }
    }

    /// Sends the submitted tasks to a key of a worker queue instead of a URL.
    pub fn for_key(self, queue: &str, key: &str) -> RequestSpec {
        let before = format!(r#"{{"queue":"{queue}","key":"{key}","payload":"#);
        let target = (before, "}");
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
        let (line, layout) = self.line();
        let body = line.repeat(self.lines.unwrap_or(1));
        let (path, media) = match self.lines {
            None => ("/v1/tasks", "application/json"),
            Some(_) => ("/v1/tasks/batch", "application/x-ndjson"),
        };
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: bench\r\ncontent-type: {media}\r\n{}\
             content-length: {}\r\n\r\n",
            self.authorization(),
            body.len()
        );
        RequestTemplate {
            workload: self.workload,
            names: self.names,
            body: head.len(),
            bytes: (head + &body).into_bytes(),
            layout,
        }
    }

    /// Builds the request that cancels a task.
    pub fn cancel_request(&self, number: u64, due_ms: u64) -> String {
        let app = &self.app;
        let id = self.workload.id(number, due_ms);
        let authorization = self.authorization();
        format!("DELETE /v1/tasks/{app}/{id} HTTP/1.1\r\nhost: bench\r\n{authorization}\r\n")
    }

    fn authorization(&self) -> String {
        let header = |token| format!("authorization: Bearer {token}\r\n");
        self.token.as_ref().map_or(String::new(), header)
    }

    /// Returns one task as a line of JSON, and its layout.
    fn line(&self) -> (String, LineLayout) {
        let mut line = String::new();
        let mut field = |before: &str, value: &str, after: &str| {
            let offset = line.len() + before.len();
            line.extend([before, value, after]);
            offset
        };
        let id = field(r#"{"id":""#, &self.workload.id(0, 0), "\",");
        let due = field(r#""due_at":"#, &"0".repeat(DUE_DIGITS), ",");
        field(r#""app":""#, &self.app, "\",");
        let labels = format!(r#""labels":{{"{LABEL_KEY}":""#);
        let label = self.workload.label(0);
        let label = label.map(|value| field(&labels, &value, "\"},"));
        let target = format!(r#""target":{}"#, self.target.0);
        let payload = field(&target, &self.workload.payload(0), self.target.1);
        line.push_str("}\n");
        let layout = LineLayout {
            length: line.len(),
            id,
            due,
            label,
            name: line.find(NAME_PLACEHOLDER),
            payload,
        };
        (line, layout)
    }
}

impl RequestTemplate {
    /// Rewrites the request for consecutive task numbers, starting at `first`, with the due times
    /// given by `due_ms`. Does not allocate.
    pub fn fill(&mut self, first: u64, due_ms: impl Fn(u64) -> u64) -> &[u8] {
        let workload = self.workload;
        let layout = self.layout;
        let lines = self.bytes[self.body..].chunks_exact_mut(layout.length);
        for (line, number) in lines.zip(first..) {
            let due = due_ms(number);
            workload.rewrite_id(&mut line[layout.id..], number, due);
            write_digits(&mut line[layout.due..][..DUE_DIGITS], due);
            if let Some(label) = layout.label {
                rewrite_label(&mut line[label..], number);
            }
            if let Some(name) = layout.name {
                rewrite_name(&mut line[name..], number % self.names);
            }
            workload.rewrite_payload(&mut line[layout.payload..], number);
        }
        &self.bytes
    }
}

/// Returns the JSON to submit one task with default settings and no payload.
pub fn task_json(app: &str, id: &str, due_ms: u64, url: &str) -> Value {
    json!({ "app": app, "id": id, "due_at": due_ms, "target": { "http": { "url": url } } })
}

#[cfg(test)]
mod tests {
    use super::super::http_parser::{head_end, header, parse_decimal};
    use super::*;

    #[test]
    fn template_is_rewritten_for_each_task() {
        for workload in [Workload::Realistic, Workload::Ordered] {
            let spec = RequestSpec::new(workload, "bench", UNREACHABLE_URL, Some("secret".into()));
            let mut template = spec.with_lines(3).template();
            template.fill(7, |n| 1_000_000_000_000 + n);
            let bytes = template.fill(998, |n| 1_790_000_000_000 + n);
            let (head, body) = bytes.split_at(head_end(bytes).unwrap());
            let length = header(head, b"content-length").and_then(parse_decimal);
            assert_eq!(length, Some(body.len()));
            assert_eq!(header(head, b"authorization"), Some(&b"Bearer secret"[..]));
            let lines: Vec<Value> = serde_json::Deserializer::from_slice(body)
                .into_iter()
                .collect::<Result<_, _>>()
                .unwrap();
            assert_eq!(lines.len(), 3);
            for (line, n) in lines.iter().zip(998..) {
                let due = 1_790_000_000_000 + n;
                assert_eq!(line["id"], workload.id(n, due));
                assert_eq!(line["due_at"], due);
                assert_eq!(line["labels"][LABEL_KEY], json!(workload.label(n)));
                let payload: Value = serde_json::from_str(&workload.payload(n)).unwrap();
                assert_eq!(line["target"]["http"]["body"], payload);
            }
        }
    }
}
