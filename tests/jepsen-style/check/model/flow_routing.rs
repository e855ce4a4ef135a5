//! Reference model of which flow a task belongs to, written from docs/reference/flow-control.md and
//! docs/guides/endpoints.md. It assumes normalised URLs.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::super::expected_retry_policy::TaskPolicy;
use super::super::json_helpers::text;

const ENDPOINT_PREFIX: &str = "secret.endpoint.";
/// A rate-limited flow's window covers two seconds at its rate, its burst, and this many more.
pub const WINDOW_MIN: usize = 16;

/// The tasks of one application that share a policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    Default,
    Notification,
    Queue {
        name: String,
        ordered: bool,
    },
    Endpoint {
        name: String,
        ordered: bool,
        limited: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// The origin, and one byte of the hash of each path segment that is not an id.
    Path(String, Vec<Option<u8>>),
    Key(Option<String>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    pub app: String,
    pub group: Group,
    /// Describes the policies that the flow was created under; see [`Policies::layout`].
    pub layout: Option<String>,
    lane: Lane,
    /// Whether the flow holds the retries of its lane.
    pub is_for_retries: bool,
    /// Set for the flows over which a large path class is spread.
    pub bucket: Option<u8>,
}

impl Flow {
    /// Returns whether two flows have the same policy and destination.
    pub fn is_in_group_of(&self, other: &Flow) -> bool {
        (&self.app, &self.group, &self.layout) == (&other.app, &other.group, &other.layout)
    }

    /// Returns the bucket that `url` selects, if this is the flow of a path class with ids.
    pub fn bucket_for(&self, url: &str) -> Option<u8> {
        let has_id = matches!(&self.lane, Lane::Path(_, shape) if shape.contains(&None));
        let (origin, path) = split_url(url);
        let port = if origin.matches(':').count() > 1 {
            ""
        } else {
            ":80"
        };

        has_id.then(|| xxhash_rust::xxh3::xxh3_64(format!("{origin}{port}{path}").as_bytes()) as u8)
    }

    pub fn is_ordered(&self) -> bool {
        matches!(
            self.group,
            Group::Notification
                | Group::Queue { ordered: true, .. }
                | Group::Endpoint { ordered: true, .. }
        )
    }

    /// For a limited endpoint, returns the name whose hash selects the shard of its attempts.
    pub fn shard_name(&self) -> Option<String> {
        match &self.group {
            Group::Endpoint {
                name,
                limited: true,
                ..
            } => Some(format!("{ENDPOINT_PREFIX}{}/{name}", self.app)),
            _ => None,
        }
    }

    fn endpoint(&self) -> Option<&str> {
        match &self.group {
            Group::Endpoint { name, .. } => Some(name),
            _ => None,
        }
    }
}

/// The flows that a change of policy has made outdated.
pub enum Outdated {
    Queue(String),
    Endpoint {
        app: String,
        name: String,
    },
    /// The flows to this origin that have no endpoint.
    Origin {
        app: String,
        origin: String,
    },
}

impl Outdated {
    pub fn covers(&self, flow: &Flow) -> bool {
        match (self, &flow.group, &flow.lane) {
            (Outdated::Queue(queue), Group::Queue { name, .. }, _) => queue == name,
            (Outdated::Endpoint { app, name }, ..) => {
                *app == flow.app && flow.endpoint() == Some(name)
            }
            (Outdated::Origin { app, origin }, Group::Default, Lane::Path(own, _)) => {
                *app == flow.app && origin == own
            }
            _ => false,
        }
    }
}

/// The endpoints, by application and name, and the ordered queues.
#[derive(Default)]
pub struct Policies {
    endpoints: BTreeMap<(String, String), Value>,
    ordered_queues: BTreeSet<String>,
}

impl Policies {
    /// Applies a written or deleted (`None`) memo.
    pub fn update(&mut self, memo: &str, policy: Option<Value>) -> Vec<Outdated> {
        if let Some(queue) = memo.strip_prefix("queue.") {
            let changed = if policy.is_some_and(|p| p["per_key"]["ordered"] == true) {
                self.ordered_queues.insert(queue.to_owned())
            } else {
                self.ordered_queues.remove(queue)
            };
            return Vec::from_iter(changed.then(|| Outdated::Queue(queue.to_owned())));
        }
        let names = memo.strip_prefix(ENDPOINT_PREFIX);
        let Some((app, name)) = names.and_then(|names| names.split_once('/')) else {
            return Vec::new();
        };
        let key = (app.to_owned(), name.to_owned());
        let of_endpoint = |name: &str| Outdated::Endpoint {
            app: app.to_owned(),
            name: name.to_owned(),
        };
        let old = self.endpoints.remove(&key);
        let mut outdated = Vec::new();
        if old.as_ref().map(layout) != policy.as_ref().map(layout) {
            outdated.push(of_endpoint(name));
        }
        let Some(policy) = policy else {
            return outdated;
        };
        if old.is_none_or(|old| old["url"] != policy["url"]) {
            let url = text(&policy["url"]);
            outdated.push(match self.matching(app, url) {
                Some((parent, _)) => of_endpoint(parent),
                None => Outdated::Origin {
                    app: app.to_owned(),
                    origin: split_url(url).0.to_owned(),
                },
            });
        }
        self.endpoints.insert(key, policy);
        outdated
    }

    /// Describes the destination of a flow, and all policies that decide which tasks belong in it.
    /// Returns `None` if its endpoint is gone.
    pub fn layout(&self, flow: &Flow) -> Option<String> {
        let below = |prefix: &str| {
            let all = (self.endpoints.iter()).map(|(key, policy)| (key, text(&policy["url"])));
            let below = all.filter(|((app, _), url)| *app == flow.app && covers(prefix, url));
            format!("{prefix} {:?}", Vec::from_iter(below))
        };
        match (&flow.group, &flow.lane) {
            (Group::Queue { name, .. }, _) => Some(self.ordered_queues.contains(name).to_string()),
            (Group::Endpoint { .. }, _) => {
                let policy = self.endpoint_of(flow)?;
                Some(format!(
                    "{:?} {}",
                    layout(policy),
                    below(text(&policy["url"]))
                ))
            }
            (_, Lane::Path(origin, _)) => Some(below(origin)),
            (_, Lane::Key(_)) => Some(String::new()),
        }
    }

    pub fn route(&self, app: &str, task: &TaskPolicy) -> Flow {
        let flow = |group, lane| {
            let mut flow = Flow {
                app: app.to_owned(),
                group,
                layout: None,
                lane,
                is_for_retries: false,
                bucket: None,
            };
            flow.layout = self.layout(&flow);
            flow
        };
        if task.notification.is_some() {
            return flow(Group::Notification, Lane::Key(task.notification.clone()));
        }
        if let Some(name) = task.queue.clone() {
            let ordered = task.queue_key.is_some() && self.ordered_queues.contains(&name);
            return flow(
                Group::Queue { name, ordered },
                Lane::Key(task.queue_key.clone()),
            );
        }
        let Some((name, policy)) = self.matching(app, &task.url) else {
            return flow(Group::Default, path_lane(&task.url));
        };
        let key = task.labels[text(&policy["per_key"]["label"])].as_str();
        let group = Group::Endpoint {
            name: name.to_owned(),
            ordered: key.is_some() && policy["per_key"]["ordered"] == true,
            limited: is_limited(policy),
        };
        match key {
            Some(key) => flow(group, Lane::Key(Some(key.to_owned()))),
            None => flow(group, path_lane(&task.url)),
        }
    }

    pub fn is_paused(&self, flow: &Flow) -> bool {
        self.endpoint_of(flow)
            .is_some_and(|policy| policy["paused"].is_object())
    }

    /// Returns the largest window of a flow with a rate limit.
    pub fn rate_window(&self, flow: &Flow) -> Option<usize> {
        let rate_window = |policy: &Value| {
            let per_second: usize = policy["rate"].as_str()?.strip_suffix("/s")?.parse().ok()?;
            Some(2 * per_second + policy["burst"].as_u64().unwrap_or(0) as usize + WINDOW_MIN)
        };
        self.endpoint_of(flow).and_then(rate_window)
    }

    fn endpoint_of(&self, flow: &Flow) -> Option<&Value> {
        self.endpoints
            .get(&(flow.app.clone(), flow.endpoint()?.to_owned()))
    }

    /// Returns the endpoint with the longest prefix of `url`.
    fn matching(&self, app: &str, url: &str) -> Option<(&str, &Value)> {
        let all = self.endpoints.iter();
        all.filter(|((owner, _), policy)| owner == app && covers(text(&policy["url"]), url))
            .map(|((_, name), policy)| (name.as_str(), policy))
            .max_by_key(|(_, policy)| text(&policy["url"]).len())
    }
}

fn covers(prefix: &str, url: &str) -> bool {
    let rest = url.strip_prefix(prefix);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_limited(policy: &Value) -> bool {
    let has_limit = |scope: &Value| !scope["rate"].is_null() || !scope["concurrency"].is_null();
    has_limit(policy) || has_limit(&policy["per_key"])
}

/// Returns the settings that decide the flows of an endpoint's tasks.
fn layout(policy: &Value) -> ([&Value; 3], bool) {
    let per_key = &policy["per_key"];
    (
        [&policy["url"], &per_key["label"], &per_key["ordered"]],
        is_limited(policy),
    )
}

/// Returns the origin and the path.
fn split_url(url: &str) -> (&str, &str) {
    url.split_at(
        url.match_indices('/')
            .nth(2)
            .map_or(url.len(), |(at, _)| at),
    )
}

fn path_lane(url: &str) -> Lane {
    let (origin, path) = split_url(url);
    let shape = |segment: &str| {
        let is_id = segment.bytes().filter(u8::is_ascii_digit).count() >= 4;
        (!is_id).then(|| xxhash_rust::xxh3::xxh3_64(segment.as_bytes()) as u8)
    };
    Lane::Path(
        origin.to_owned(),
        path.split('/').skip(1).map(shape).collect(),
    )
}
