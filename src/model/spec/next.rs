//! Task chains and groups: follow-up tasks that are submitted when a task finishes, and group tasks
//! that wait for their members.

use bincode::{Decode, Encode};
use serde::Serialize;
use std::sync::Arc;

use super::{Spec, SpecError};
use crate::model::primitives::ids::Key;
use crate::model::primitives::limits::{GROUP_TASKS_MAX, ID_BYTES_MAX, TEMPLATES_MAX};
use crate::model::primitives::span::Span;
use crate::model::task::stage::Stage;

/// A follow-up task, submitted when its parent finishes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Template {
    /// Defaults to the parent's application.
    pub app: Option<String>,
    /// Defaults to an id derived from the parent's id.
    pub id: Option<String>,
    /// The delay from the parent's end until this task is due.
    pub delay: Span,
    /// An encoded [`Spec`], which may have follow-up tasks of its own.
    #[serde(serialize_with = "super::redaction::spec")]
    pub spec: Arc<[u8]>,
}

/// A task's follow-up tasks and group membership. A cancelled task starts no follow-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Next {
    /// Submitted when the task is done.
    pub on_success: Option<Template>,
    /// The follow-up task to submit when this task fails permanently (is dead-lettered).
    pub on_failure: Option<Template>,
    /// The id of the group task, in the same application, that waits for this task.
    pub part_of: Option<String>,
    /// Makes this a group task, which becomes due when this many members have finished.
    pub waits_for: Option<u32>,
    /// Flag bits. Encoded as the last byte of a spec, so that they can be tested without decoding
    /// it.
    #[serde(skip)]
    bits: u8,
}

/// Flag: the task has follow-up tasks or belongs to a group.
pub(super) const FLAG_HAS_DEPENDENTS: u8 = 1;
/// Flag: the task is a group that waits for other tasks.
pub(super) const FLAG_IS_GROUP: u8 = 2;

impl Next {
    pub fn new(on_success: Option<Template>, on_failure: Option<Template>) -> Next {
        Next {
            on_success,
            on_failure,
            ..Next::default()
        }
        .with_updated_flags()
    }

    /// Sets the group that the task belongs to, and the number of members that it waits for.
    #[must_use]
    pub fn grouped(self, part_of: Option<String>, waits_for: Option<u32>) -> Next {
        Next {
            part_of,
            waits_for,
            ..self
        }
        .with_updated_flags()
    }

    fn with_updated_flags(self) -> Next {
        let has_dependents = self.templates().next().is_some() || self.part_of.is_some();
        let waits = self.waits_for.is_some();
        let flags =
            u8::from(has_dependents) * FLAG_HAS_DEPENDENTS + u8::from(waits) * FLAG_IS_GROUP;
        Next {
            bits: flags,
            ..self
        }
    }

    /// Clears the bits `flags` in this struct's flag byte. It is the last byte of an encoded task
    /// spec, and other parts of the spec store their flags in it too.
    pub(super) fn clear_flags(&mut self, flags: u8) {
        self.bits &= !flags;
    }

    /// Returns the key of the group that the task `key` belongs to.
    pub fn group_of(&self, key: &Key) -> Option<Key> {
        Key::new(&key.app, self.part_of.as_deref()?).ok()
    }

    /// Returns the follow-up task to submit when this task finishes in the stage `end`, if there is
    /// one.
    pub fn after(&self, end: Stage) -> Option<&Template> {
        match end {
            Stage::Done => self.on_success.as_ref(),
            Stage::Dead => self.on_failure.as_ref(),
            _ => None,
        }
    }

    fn templates(&self) -> impl Iterator<Item = (&'static str, Stage, &Template)> {
        let on_success = self.on_success.iter();
        let on_failure = self.on_failure.iter();
        on_success
            .map(|t| ("on_success", Stage::Done, t))
            .chain(on_failure.map(|t| ("on_failure", Stage::Dead, t)))
    }

    /// Applies `change` to the spec of each follow-up task.
    pub(super) fn map(self, change: impl Fn(Spec) -> Spec) -> Next {
        let changed = |template: Template| Template {
            spec: match Spec::decode(&template.spec) {
                Ok(spec) => change(spec).encode(),
                Err(_) => template.spec,
            },
            ..template
        };
        Next {
            on_success: self.on_success.map(changed),
            on_failure: self.on_failure.map(changed),
            ..self
        }
    }

    /// Validates the group fields and, recursively, all follow-up tasks. `remaining` is the number
    /// of follow-up tasks still allowed.
    pub(super) fn check(&self, remaining: &mut usize) -> Result<(), SpecError> {
        if let Some(id) = &self.part_of {
            Key::new("a", id).map_err(|e| SpecError::new("part_of", e.to_string()))?;
        }
        let in_range = |tasks: &u32| (1..=GROUP_TASKS_MAX).contains(tasks);
        if !self.waits_for.as_ref().is_none_or(in_range) {
            let reason = format!("a group must have 1 to {GROUP_TASKS_MAX} tasks");
            return Err(SpecError::new("waits_for", reason));
        }
        for (name, _, template) in self.templates() {
            let nested_error =
                |e: SpecError| SpecError::new(&format!("{name}.{}", e.field), e.reason);
            *remaining = remaining.checked_sub(1).ok_or_else(|| {
                let reason = format!(
                    "a task can have at most {TEMPLATES_MAX} follow-up tasks, including \
                         nested ones"
                );
                SpecError::new(name, reason)
            })?;
            let app = template.app.as_deref();
            let id = template.id.as_deref();
            Key::new(app.unwrap_or("a"), id.unwrap_or("a"))
                .map_err(|e| SpecError::new(name, e.to_string()))?;
            let spec = Spec::decode(&template.spec)
                .map_err(|e| SpecError::new(name, format!("cannot be decoded: {e}")))?;
            if spec.next.waits_for.is_some() && template.delay == Span::ZERO {
                return Err(nested_error(SpecError::new("waits_for", NEEDS_DELAY)));
            }
            spec.check_with_budget(remaining).map_err(nested_error)?;
        }
        Ok(())
    }

    /// Returns whether the task belongs to a group, or any follow-up task has an explicit id or
    /// belongs to a group.
    pub fn names_ids(&self) -> bool {
        self.part_of.is_some()
            || self.templates().any(|(_, _, template)| {
                let inner = Spec::decode(&template.spec);
                template.id.is_some() || inner.is_ok_and(|spec| spec.next.names_ids())
            })
    }
}

/// The error message for a group task that is submitted without a future due time. Such a task
/// would run immediately instead of waiting for its members.
pub const NEEDS_DELAY: &str =
    "requires `delay` or `due_at`, which sets how long the group waits for its tasks at most";

impl Template {
    /// Returns the key of the follow-up task when `parent` finishes in stage `end`.
    ///
    /// The default id is the parent's id followed by `:done` or `:dead`. If that is too long, the
    /// parent's id is truncated and a hash is inserted.
    pub fn key(&self, parent: &Key, end: Stage) -> Option<Key> {
        let app = self.app.as_deref().unwrap_or(&parent.app);
        match &self.id {
            Some(id) => Key::new(app, id).ok(),
            None => Key::new(app, &derive_child_id(&parent.id, end.name())).ok(),
        }
    }
}

fn derive_child_id(parent: &str, end: &str) -> String {
    let full_id = format!("{parent}:{end}");
    if full_id.len() <= ID_BYTES_MAX {
        return full_id;
    }
    let hash = blake3::hash(full_id.as_bytes()).to_hex();
    let suffix = format!("~{}:{end}", &hash[..16]);
    // Ids are ASCII, so any byte offset is a character boundary.
    let prefix = parent
        .get(..ID_BYTES_MAX - suffix.len())
        .unwrap_or_default();
    format!("{prefix}{suffix}")
}

/// Returns the keys of all direct and indirect follow-up tasks of a task, for either outcome, and
/// of the groups that any of these tasks belong to.
pub fn all_that_follow(key: &Key, spec: &[u8]) -> Vec<Key> {
    let tasks = related_tasks(key, spec).into_iter();
    tasks.map(|(key, _)| key).collect()
}

/// Like [`all_that_follow`], with the spec of each follow-up task.
pub(crate) fn related_tasks(key: &Key, spec: &[u8]) -> Vec<(Key, Option<Arc<[u8]>>)> {
    let mut found = Vec::new();
    let mut todo = vec![(key.clone(), Arc::<[u8]>::from(spec))];
    while let Some((key, spec)) = todo.pop() {
        // Do not descend into a task that has no follow-up tasks and is in no task group. Also stop
        // once more task keys are found than a valid spec can have: two per follow-up task, for the
        // task itself and its group.
        if !Spec::concerns_others(&spec) || found.len() > 2 * TEMPLATES_MAX {
            continue;
        }
        let Ok(spec) = Spec::decode(&spec) else {
            continue;
        };
        found.extend(spec.next.group_of(&key).map(|group| (group, None)));
        for (_, end, template) in spec.next.templates() {
            if let Some(key) = template.key(&key, end) {
                found.push((key.clone(), Some(template.spec.clone())));
                todo.push((key, template.spec.clone()));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Http, Target};

    fn spec(next: Next) -> Spec {
        Spec {
            labels: Default::default(),
            target: Target::Http(Http {
                url: "http://a/".into(),
                ..Http::default()
            }),
            retry: None,
            accept_timeout: None,
            expires_at: None,
            placement: None,
            next,
        }
    }

    fn template(app: Option<&str>, id: Option<&str>, spec: &Spec) -> Option<Template> {
        Some(Template {
            app: app.map(str::to_owned),
            id: id.map(str::to_owned),
            delay: Span::ZERO,
            spec: spec.encode(),
        })
    }

    /// Returns a spec with a chain of `length` follow-up tasks.
    fn chain(length: usize) -> Spec {
        (0..length).fold(spec(Next::default()), |last, _| {
            spec(Next::new(template(None, None, &last), None))
        })
    }

    #[test]
    fn last_byte_flags_follow_ups_and_groups() {
        let last = spec(Next::default());
        assert!(!Spec::concerns_others(&last.encode()));
        for next in [
            Next::new(template(None, None, &last), None),
            Next::new(None, template(None, Some("x"), &last)),
            Next::new(
                template(Some("b"), None, &chain(2)),
                template(None, None, &last),
            ),
        ] {
            let bytes = spec(next.clone()).encode();
            assert!(Spec::concerns_others(&bytes) && !Spec::waits(&bytes));
            assert_eq!(Spec::decode(&bytes).unwrap().next, next);
        }
        assert!(!Spec::concerns_others(&[]));
        let group = spec(Next::default().grouped(None, Some(3))).encode();
        assert!(Spec::waits(&group) && !Spec::concerns_others(&group));
        let both = spec(Next::default().grouped(Some("g".into()), Some(3))).encode();
        assert!(Spec::waits(&both) && Spec::concerns_others(&both));
    }

    #[test]
    fn derives_child_ids_from_parent() {
        let last = spec(Next::default());
        let plain = template(None, None, &last);
        let named = template(Some("bank"), Some("x"), &last);
        let plain = plain.unwrap();
        let named = named.unwrap();
        let parent = Key::new("shop", "order-17").unwrap();
        let child_key =
            |template: &Template, parent: &Key, end| template.key(parent, end).unwrap().to_string();
        assert_eq!(
            child_key(&plain, &parent, Stage::Done),
            "shop/order-17:done"
        );
        assert_eq!(
            child_key(&plain, &parent, Stage::Dead),
            "shop/order-17:dead"
        );
        assert_eq!(child_key(&named, &parent, Stage::Done), "bank/x");
        let one = "a".repeat(ID_BYTES_MAX);
        let other = format!("{}b", "a".repeat(ID_BYTES_MAX - 1));
        let long = |id: &str| {
            plain
                .key(&Key::new("shop", id).unwrap(), Stage::Done)
                .unwrap()
        };
        assert_eq!(long(&one).id.len(), ID_BYTES_MAX);
        assert!(long(&one).id.ends_with(":done") && long(&one) != long(&other));
    }

    #[test]
    fn validates_chain_and_group_limits() {
        assert_eq!(chain(TEMPLATES_MAX).check(), Ok(()));
        let error = chain(TEMPLATES_MAX + 1).check().unwrap_err();
        assert!(error.field.ends_with("on_success.on_success"), "{error}");
        assert!(error.reason.contains("at most 16"), "{error}");
        let parent = Key::new("shop", "a").unwrap();
        let keys = all_that_follow(&parent, &chain(3).encode());
        let ids: Vec<&str> = keys.iter().map(|key| &*key.id).collect();
        assert_eq!(ids, ["a:done", "a:done:done", "a:done:done:done"]);
        let member = spec(Next::default().grouped(Some("g".into()), None));
        let next = Next::new(template(None, None, &member), None).grouped(Some("h".into()), None);
        let keys = all_that_follow(&parent, &spec(next).encode());
        let ids: Vec<&str> = keys.iter().map(|key| &*key.id).collect();
        assert_eq!(ids, ["h", "a:done", "g"]);

        let grouped = |part_of: Option<&str>, waits_for| {
            let next = Next::default().grouped(part_of.map(str::to_owned), waits_for);
            spec(next).check().map_err(|e| e.field)
        };
        assert_eq!(grouped(Some("g"), Some(GROUP_TASKS_MAX)), Ok(()));
        assert_eq!(grouped(Some("g h"), None), Err("part_of".into()));
        for tasks in [0, GROUP_TASKS_MAX + 1] {
            assert_eq!(grouped(None, Some(tasks)), Err("waits_for".into()));
        }
        let group = spec(Next::default().grouped(None, Some(2)));
        let error = spec(Next::new(template(None, None, &group), None)).check();
        assert_eq!(error.unwrap_err().field, "on_success.waits_for");

        let mut bad = chain(0);
        bad.labels = [(String::new(), "x".into())].into();
        let error = spec(Next::new(None, template(None, None, &bad))).check();
        assert_eq!(error.unwrap_err().field, "on_failure.labels");
        let error = spec(Next::new(template(None, Some("a b"), &chain(0)), None)).check();
        assert_eq!(error.unwrap_err().field, "on_success");
    }
}
