//! The model, written from the manual. It has no flows, indexes, fencing tokens or storage.
//!
//! The back-off after the n-th failure is n steps. A follow-up task is due two steps after its parent.

use std::collections::{BTreeMap, BTreeSet};

use super::operations::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Until this time, or until its turn in the ordered key.
    Waiting(u64),
    Running,
    Done,
    Dead,
    Cancelled,
}

/// One piece of work.
#[derive(Clone, Copy)]
struct Work {
    number: u64,
    payload: u64,
    /// The payload of its follow-up tasks, which an edit does not change.
    chain_payload: u64,
    /// The number of the work whose follow-up it is.
    parent: Option<u64>,
    due: u64,
    failures: u32,
    rejections: u32,
}

struct Task {
    status: Status,
    work: Work,
    successor: Option<Work>,
    attempts_left: u32,
    /// Orders the tasks with equal due times.
    created: u64,
}

pub struct Model {
    options: Options,
    now: u64,
    last_number: u64,
    tasks: BTreeMap<Id, Task>,
    /// The task that has had an attempt in the ordered key, and has not finished.
    key_holder: Option<Id>,
    finished_members: BTreeSet<Id>,
    /// Whether the group still waits for its members.
    is_gathering: bool,
    streaks: BTreeMap<String, u32>,
}

impl Model {
    pub fn new(options: Options) -> Model {
        let mut model = Model {
            options,
            now: START - 1,
            last_number: 0,
            tasks: BTreeMap::new(),
            key_holder: None,
            finished_members: BTreeSet::new(),
            is_gathering: true,
            streaks: BTreeMap::new(),
        };
        let group = model.new_work(GROUP_DEADLINE);
        model.create("g", group);
        model
    }

    /// Returns a task's status and payload.
    pub fn observe(&self, id: Id) -> Option<(Status, u64)> {
        self.tasks
            .get(id)
            .map(|task| (task.status, task.work.payload))
    }

    pub fn work_number(&self, id: Id) -> u64 {
        self.tasks[id].work.number
    }

    pub fn streaks(&self) -> BTreeMap<String, u32> {
        self.streaks.clone()
    }

    pub fn apply(&mut self, operation: &Operation) {
        self.now += 1;
        match *operation {
            Operation::Submit { id, due } if !self.tasks.contains_key(id) => self.submit(id, due),
            Operation::Upsert { id, due } if topic_of(id) != Topic::Group || self.is_free(id) => {
                self.submit(id, due)
            }
            Operation::PatchPayload(id) if self.is_waiting(id) => self.edit_payload(id),
            Operation::PatchDue { id, due } if self.is_waiting(id) => {
                self.task(id).work.due = due;
                self.task(id).status = Status::Waiting(due);
            }
            Operation::Cancel(id) if self.is_waiting(id) => self.finish(id, Status::Cancelled),
            Operation::Run(id) => self.run(id),
            Operation::Retry { id, corrected } if self.status(id) == Some(Status::Dead) => {
                if corrected {
                    self.edit_payload(id);
                }
                self.run(id);
            }
            Operation::RetryOrdered => {
                for id in ["o3", "o2", "o1"] {
                    if self.status(id) == Some(Status::Dead) {
                        self.run(id);
                    }
                }
            }
            Operation::Purge(id) => self.purge(id),
            Operation::Retention => IDS.into_iter().for_each(|id| self.purge(id)),
            Operation::Respond(id, response) if self.status(id) == Some(Status::Running) => {
                self.respond(id, response)
            }
            _ => {}
        }
        self.start_due_tasks();
    }

    fn start_due_tasks(&mut self) {
        let ordered = || {
            self.tasks
                .iter()
                .filter(|(id, _)| topic_of(id) == Topic::Ordered)
        };
        let first = ordered().filter_map(|(id, task)| match task.status {
            Status::Waiting(at) => Some((task.work.due.min(at), task.created, *id)),
            _ => None,
        });
        let next_of_key = self.key_holder.or(first.min().map(|(.., id)| id));
        for (id, task) in &mut self.tasks {
            let is_ordered = topic_of(id) == Topic::Ordered;
            let is_due = matches!(task.status, Status::Waiting(at) if at <= self.now);
            if is_due && (!is_ordered || next_of_key == Some(id)) {
                task.status = Status::Running;
                self.is_gathering &= *id != "g";
                self.key_holder = if is_ordered {
                    Some(id)
                } else {
                    self.key_holder
                };
            }
        }
    }

    fn submit(&mut self, id: Id, due: u64) {
        if topic_of(id) == Topic::Group {
            if !self.is_gathering {
                return;
            }
            self.finished_members.remove(id);
        }
        let work = self.new_work(due);
        self.upsert(id, work);
    }

    fn upsert(&mut self, id: Id, work: Work) {
        match self.status(id) {
            Some(Status::Running) => self.task(id).successor = Some(work),
            Some(Status::Waiting(_)) => {
                if self.task(id).attempts_left < ATTEMPTS {
                    self.count_outcome(id, Status::Dead);
                }
                let created = self.task(id).created;
                self.create(id, work);
                self.task(id).created = created;
            }
            _ => self.create(id, work),
        }
    }

    fn create(&mut self, id: Id, work: Work) {
        self.key_holder.take_if(|holder| *holder == id);
        let task = Task {
            status: Status::Waiting(work.due),
            work,
            successor: None,
            attempts_left: ATTEMPTS,
            created: self.next_number(),
        };
        self.tasks.insert(id, task);
    }

    fn edit_payload(&mut self, id: Id) {
        let number = self.next_number();
        let payload = self.now;
        let work = &mut self.task(id).work;
        *work = Work {
            number,
            payload,
            failures: 0,
            rejections: 0,
            ..*work
        };
    }

    fn run(&mut self, id: Id) {
        let now = self.now;
        let number = self.next_number();
        let Some(task) = self.tasks.get_mut(id) else {
            return;
        };
        match task.status {
            Status::Running => return,
            Status::Waiting(at) => return task.status = Status::Waiting(at.min(now)),
            Status::Done => (task.work.number, task.work.due) = (number, now),
            Status::Cancelled => task.work.due = now,
            Status::Dead => {}
        }
        task.work.failures = 0;
        task.work.rejections = 0;
        task.status = Status::Waiting(now);
        task.attempts_left = ATTEMPTS;
    }

    fn respond(&mut self, id: Id, response: Response) {
        let now = self.now;
        let task = self.task(id);
        let delay = match response {
            Response::Success => return self.finish(id, Status::Done),
            Response::Permanent => return self.finish(id, Status::Dead),
            Response::Failure if task.attempts_left == 1 => return self.finish(id, Status::Dead),
            Response::Failure => {
                task.attempts_left -= 1;
                task.work.failures += 1;
                task.work.failures.into()
            }
            Response::TooManyRequests => {
                task.work.rejections += 1;
                (task.work.failures + task.work.rejections).into()
            }
            Response::Snooze(delay) => delay,
        };
        task.status = Status::Waiting(now + delay);
        if let Some(successor) = task.successor.take() {
            self.upsert(id, successor);
        }
    }

    fn finish(&mut self, id: Id, end: Status) {
        self.task(id).status = end;
        if end != Status::Dead || !self.options.block_on_dead {
            self.key_holder.take_if(|holder| *holder == id);
        }
        self.count_outcome(id, end);
        if id == "a" && self.options.has_chain && end != Status::Cancelled {
            self.start_follow_up(if end == Status::Done {
                "a:done"
            } else {
                "a:dead"
            });
        }
        if id.starts_with('m') && self.is_gathering {
            self.finished_members.insert(id);
            if self.finished_members.len() == 2 {
                self.task("g").status = Status::Waiting(self.now);
            }
        }
        if let Some(successor) = self.task(id).successor.take() {
            self.create(id, successor);
        }
    }

    fn start_follow_up(&mut self, id: Id) {
        let parent = self.task("a").work;
        let newest = self
            .tasks
            .get(id)
            .map(|task| task.successor.unwrap_or(task.work));
        if newest.is_none_or(|work| work.parent != Some(parent.number)) {
            let work = Work {
                payload: parent.chain_payload,
                parent: Some(parent.number),
                ..self.new_work(self.now + 2)
            };
            self.upsert(id, work);
        }
    }

    fn count_outcome(&mut self, id: Id, end: Status) {
        let is_handler = id == "a:dead";
        let target = format!("{}{}", if is_handler { '!' } else { '>' }, url_of(id));
        if end == Status::Done {
            self.streaks
                .retain(|name, _| *name != target && (is_handler || !name.is_empty()));
        } else if end == Status::Dead {
            let mut count = |name: String| {
                *self
                    .streaks
                    .entry(name)
                    .and_modify(|n| *n += 1)
                    .or_insert(1)
            };
            if !self.options.per_target || count(target) < THRESHOLD {
                count(String::new());
            }
        }
    }

    fn purge(&mut self, id: Id) {
        if self.is_free(id) {
            self.tasks.remove(id);
            self.key_holder.take_if(|holder| *holder == id);
        }
    }

    fn new_work(&mut self, due: u64) -> Work {
        Work {
            number: self.next_number(),
            payload: self.now,
            chain_payload: self.now,
            parent: None,
            due,
            failures: 0,
            rejections: 0,
        }
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn task(&mut self, id: Id) -> &mut Task {
        self.tasks.get_mut(id).unwrap()
    }

    fn status(&self, id: Id) -> Option<Status> {
        self.tasks.get(id).map(|task| task.status)
    }

    fn is_waiting(&self, id: Id) -> bool {
        matches!(self.status(id), Some(Status::Waiting(_)))
    }

    /// Returns whether the id has no task, or a finished one.
    fn is_free(&self, id: Id) -> bool {
        !self.is_waiting(id) && self.status(id) != Some(Status::Running)
    }
}
