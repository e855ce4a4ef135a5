//! Selects the change feed events that a reader receives.

use crate::api::request::auth::scope::Scope;
use crate::api::tasks::filter::TaskFilterDto;
use crate::api::types::params::Params;
use crate::api::types::problem::Problem;
use crate::model::{News, Spec};

/// Selects change feed events by application, task ID, kind and labels.
#[derive(Clone, Debug, Default)]
pub struct FeedFilter {
    app: Option<String>,
    id: Option<String>,
    /// `None` matches every kind.
    kinds: Option<Vec<&'static str>>,
    labels: Vec<(String, String)>,
    scope: Scope,
}

impl FeedFilter {
    /// Creates a filter. An omitted criterion matches everything.
    ///
    /// # Errors
    /// Fails on an unknown kind, listing the valid ones.
    pub fn new(
        app: Option<String>,
        kinds: Option<impl IntoIterator<Item = impl AsRef<str>>>,
        labels: Vec<(String, String)>,
    ) -> Result<FeedFilter, String> {
        let kind = |name: &str| {
            let known = News::kinds().find(|kind| *kind == name);
            known.ok_or_else(|| {
                let all: Vec<_> = News::kinds().collect();
                format!("`kinds`: {name:?} is not one of {}", all.join(", "))
            })
        };
        let kinds = kinds.map(|kinds| kinds.into_iter().map(|name| kind(name.as_ref())).collect());
        Ok(FeedFilter {
            app,
            id: None,
            kinds: kinds.transpose()?,
            labels,
            scope: Scope::default(),
        })
    }

    pub(super) fn from_params(params: &Params, scope: Scope) -> Result<FeedFilter, Problem> {
        let text = |name| params.get(name).map(str::to_owned);
        // Validate labels the same way as when listing tasks.
        let labels = scope.narrow(TaskFilterDto::from_params(params)?)?.labels;
        let kinds = params.get("kinds").map(|kinds| kinds.split(','));
        let filter = FeedFilter::new(text("app"), kinds, labels).map_err(Problem::invalid)?;
        Ok(FeedFilter {
            id: text("id"),
            scope,
            ..filter
        })
    }

    pub fn matches(&self, event: &News) -> bool {
        let app = self.app.as_deref();
        let id = self.id.as_deref();
        app.is_none_or(|app| app == event.app())
            && self.scope.has_app(event.app())
            && id.is_none_or(|id| event.task().is_some_and(|task| &*task.key.id == id))
            && (self.kinds.as_ref()).is_none_or(|kinds| kinds.contains(&event.kind()))
            && (self.labels.is_empty()
                || event.task().is_some_and(|task| self.has_labels(&task.spec)))
    }

    fn has_labels(&self, spec: &[u8]) -> bool {
        let labels = Spec::labels_of(spec);
        let has = |(name, value): &(String, String)| labels.contains(&(name, value));
        self.labels.iter().all(has)
    }
}
