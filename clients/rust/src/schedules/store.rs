//! The requests that read and write the cluster's schedules.

use std::collections::BTreeMap;

use http::Method;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::{OWNER_LABEL, REVISION_LABEL};
use crate::error::Origin;
use crate::transport::{Request, escape};
use crate::{Client, Error, ErrorKind, Json, Schedule};

const PATH: &str = "/v1/schedules";
const DRY_RUN: &str = "?dry_run=true";

/// The part of a stored schedule that reconciling needs.
#[derive(Clone, Deserialize)]
pub(super) struct Stored {
    pub id: String,
    version: u64,
    state: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    next: Option<IgnoredAny>,
    /// The server's remarks on the definition.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// The response to a write that may be a dry run.
#[derive(Deserialize)]
pub(super) struct Written {
    /// For a dry run of a creation, whether the schedule exists.
    pub exists: Option<bool>,
    #[serde(default)]
    pub notes: Vec<String>,
    /// A schedule has `version`, and the dry run of a change has `future`.
    version: Option<u64>,
    future: Option<IgnoredAny>,
    #[serde(skip)]
    pub is_created: bool,
}

impl Stored {
    pub fn is_live(&self) -> bool {
        self.state != "deleted"
    }

    pub fn has_future_occurrence(&self) -> bool {
        self.next.is_some()
    }

    pub fn owner(&self) -> Option<&str> {
        self.labels.get(OWNER_LABEL).map(String::as_str)
    }

    pub fn revision(&self) -> Option<&str> {
        self.labels.get(REVISION_LABEL).map(String::as_str)
    }

    /// Returns a request that succeeds only if the schedule is still this version.
    fn conditional(&self, method: Method, query: &str) -> Request {
        let mut request = Request::new(method, format!("{PATH}/{}{query}", escape(&self.id)));
        request.if_match = Some(format!("\"{}\"", self.version));
        request
    }
}

pub(super) struct Store<'a>(pub &'a Client);

impl Store<'_> {
    pub async fn list(&self, owner: &str) -> Result<Vec<Stored>, Error> {
        #[derive(Deserialize)]
        struct Page {
            schedules: Vec<Stored>,
            next: Option<String>,
        }
        let mut owned = Vec::new();
        let mut query = String::new();
        loop {
            let path = format!("{PATH}?label.{OWNER_LABEL}={}{query}", escape(owner));
            let page: Page = self.0.request(Method::GET, &path, None).await?;
            owned.extend(page.schedules);
            match page.next {
                Some(cursor) => query = format!("&cursor={}", escape(&cursor)),
                None => return Ok(owned),
            }
        }
    }

    /// Also finds a deleted schedule.
    pub async fn get(&self, id: &str) -> Result<Option<Stored>, Error> {
        match self
            .0
            .request(Method::GET, &format!("{PATH}/{}", escape(id)), None)
            .await
        {
            Err(error) if error.is_own(ErrorKind::NotFound) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Creates the schedule, or compares it with the one that exists.
    pub async fn create(
        &self,
        schedule: &impl Serialize,
        is_dry_run: bool,
    ) -> Result<Written, Error> {
        let query = if is_dry_run { DRY_RUN } else { "" };
        self.write(Request::new(Method::POST, format!("{PATH}{query}")).json(schedule)?)
            .await
    }

    /// Checks a definition without creating it. Returns false if the server is too old for that.
    pub async fn validate(&self, schedule: &Schedule) -> Result<bool, Error> {
        // The oldest servers ignore `dry_run` and would create the schedule, but they reject `paused`.
        let encoded = Json::new(schedule)?;
        let mut fields: BTreeMap<&str, Json> = encoded.parse()?;
        fields.insert("paused", Json::new(&schedule.paused)?);
        let Err(error) = self.create(&fields, true).await else {
            return Ok(true);
        };
        let message = error.to_string();
        let is_old = message.contains("unknown query parameter \"dry_run\"")
            || message.contains("unknown field `paused`");
        match error {
            _ if error.is_own(ErrorKind::Invalid) && is_old => Ok(false),
            _ if error.is_own(ErrorKind::Conflict) => Ok(true),
            _ => Err(error),
        }
    }

    pub async fn replace(
        &self,
        stored: &Stored,
        schedule: &Schedule,
        is_dry_run: bool,
    ) -> Result<Written, Error> {
        let request = stored.conditional(Method::PUT, if is_dry_run { DRY_RUN } else { "" });
        self.write(request.json(schedule)?).await
    }

    pub async fn set_revision(&self, stored: &Stored, revision: &str) -> Result<Stored, Error> {
        let patch = serde_json::json!({ "labels": { REVISION_LABEL: revision } });
        let request = stored.conditional(Method::PATCH, "").json(&patch)?;
        self.0.send(&request, |response| response.json()).await
    }

    pub async fn delete(&self, stored: &Stored) -> Result<(), Error> {
        match self.write(stored.conditional(Method::DELETE, "")).await {
            Err(error) if !error.is_own(ErrorKind::NotFound) => Err(error),
            _ => Ok(()),
        }
    }

    async fn write(&self, request: Request) -> Result<Written, Error> {
        let sending = self.0.send(&request, |response| {
            let mut written: Written = response.json()?;
            if written.exists.is_none() && written.version.is_none() && written.future.is_none() {
                return Err("not a schedule".to_owned());
            }
            written.is_created = response.status == 201;
            Ok(written)
        });
        sending.await
    }
}

/// The error for a schedule that is no longer as it was read.
pub(super) fn race() -> Error {
    Error::new(
        ErrorKind::Changed,
        Origin::Local,
        "another replica is changing it",
    )
}

pub(super) fn is_race(error: &Error) -> bool {
    error.kind() == ErrorKind::Changed
}

/// Treats the errors of a conditional write as a race if reading again can resolve them.
pub(super) fn race_if_stale(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Changed | ErrorKind::NotFound => race(),
        ErrorKind::Unknown => race().with_source(error),
        _ => error,
    }
}
