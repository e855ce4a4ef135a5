//! Display wording for messages that are stored in the replicated state.
//!
//! Attempt errors and outcomes are hashed and grouped by their text, so their stored form cannot
//! change between releases. JSON fields carry the stored form. `explain`, the CLI and the console
//! show the wording below.

use std::borrow::Cow;

/// Pairs of (phrase as stored in the replicated state, wording shown to users). A stored phrase
/// must be distinctive enough not to occur by chance in error messages from workers and webhook
/// receivers.
const PHRASES: [(&str, &str); 38] = [
    (
        "accepted, but not marked done in time",
        "accepted but not completed before the timeout",
    ),
    (
        "no outcome came from the attempt in time",
        "the attempt timed out without a result",
    ),
    (
        "not started: there was a task with this id",
        "not started: a task with this id already exists",
    ),
    (
        "marked done before it was submitted",
        "completed before it was submitted",
    ),
    ("a later run took its place", "superseded by a later run"),
    (
        " waits for others: submit it first, and its parts before it runs",
        " is waiting for group members; submit the group first, with `waits_for`, and its members \
         before it runs",
    ),
    (" has fallen silent", " stopped sending heartbeats"),
    (
        " was there until its max_age had passed",
        " was available within its max_age",
    ),
    (
        "no node was there for its placement until its max_age had passed",
        "no node matched its placement within its max_age",
    ),
    (
        "the delivery has a defect; see the log",
        "the delivery panicked; see the log",
    ),
    ("the look-up has a defect", "the DNS lookup panicked"),
    ("the look-up was given up", "the DNS lookup was cancelled"),
    ("the answer broke off: ", "the response was interrupted: "),
    ("the exchange broke off: ", "the request was interrupted: "),
    (
        "this node has no room for it",
        "this node has no capacity for the attempt",
    ),
    (
        "the lease under which it was to begin has run out",
        "the dispatch lease expired before the attempt could start",
    ),
    ("its runtime is going down", "its runtime is shutting down"),
    (
        "its Retry-After is neither seconds nor a date, and asks for nothing",
        "ignored a Retry-After header that is neither seconds nor a date",
    ),
    (" is no name for TLS", " is not a valid TLS server name"),
    (
        " is this machine, and no proxy leads there",
        " is a local address, which the proxy cannot reach",
    ),
    (
        " wants other credentials (407): write callbacks.proxy as",
        " rejected the credentials (407): set callbacks.proxy to",
    ),
    (
        "what it answers is no TLS; should its URL begin with",
        "the response is not TLS; should the URL start with",
    ),
    (
        "comes from an authority that is not trusted here: name a file with that authority in",
        "is signed by an untrusted CA: add the CA to the file in",
    ),
    (
        "or the server does not send the certificates between them",
        "or make the server send its intermediate certificates",
    ),
    (
        "is that of an authority itself, which no server may show: make one for the server",
        "is a CA certificate, which a server may not present: issue a server certificate",
    ),
    (
        "its certificate is not good: ",
        "its certificate is invalid: ",
    ),
    (
        "a worker is to fetch it",
        "queue tasks are leased by workers",
    ),
    (": it answered something else", ": unexpected response"),
    (
        "a task with its id existed",
        "a task with the same id already existed",
    ),
    ("panicked: without a word", "panicked without a message"),
    (
        "its shard moved (start)",
        "its shard moved because a node was restarted",
    ),
    (
        "its shard moved (lease)",
        "its shard moved because a node missed its heartbeats",
    ),
    (
        "its shard moved (drain)",
        "its shard moved because a node was shut down or drained",
    ),
    (
        "its shard moved (balance)",
        "its shard moved because shards were rebalanced",
    ),
    ("its shard moved (watchdog)", "the attempt was lost"),
    (
        "its shard moved (route)",
        "its node could not get the request to the receiver",
    ),
    (
        "its shard moved (performer)",
        "the remote executor did not respond",
    ),
    (
        "its shard moved (given back)",
        "its worker released the lease",
    ),
];

/// Rewords an error message from the replicated state for display to users. Text that contains none
/// of the known stored phrases is returned unchanged.
pub fn display_text(stored: &str) -> Cow<'_, str> {
    let mut text = Cow::Borrowed(stored);
    for (phrase, display) in PHRASES {
        if text.contains(phrase) {
            text = text.replace(phrase, display).into();
        }
    }
    text
}

/// Appends the receiver's message to an error: `HTTP 500 ("card declined")`.
pub fn with_message(error: &str, message: Option<&str>) -> String {
    match message {
        Some(message) => format!("{error} (\"{message}\")"),
        None => error.to_owned(),
    }
}

/// Rewords a task's `outcome` text, as stored in the replicated state, for display to users.
pub fn display_outcome(stored: &str) -> Cow<'_, str> {
    match stored {
        "given up" => "retries exhausted".into(),
        _ => display_text(stored),
    }
}

/// Returns the text to show users for a stored principal (authenticated caller). Built-in
/// principals have no name, so they get a description such as "the API token".
pub fn display_principal(stored: &str) -> &str {
    match stored {
        "token" => "the API token",
        "loopback" => "a local client",
        named => named,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewords_stored_messages() {
        assert_eq!(
            display_text("w-1 has fallen silent"),
            "w-1 stopped sending heartbeats"
        );
        assert_eq!(
            display_text("no node was there for its placement until its max_age had passed"),
            "no node matched its placement within its max_age"
        );
        assert_eq!(display_outcome("given up"), "retries exhausted");
    }

    #[test]
    fn keeps_user_text() {
        for text in ["given up", "the bank has given up", "no answer", ""] {
            assert!(matches!(display_text(text), Cow::Borrowed(same) if same == text));
        }
    }
}
