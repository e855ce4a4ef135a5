//! A request that can be made conditional before it is sent.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::Client;
use crate::transport::{Request, Response};
use crate::{BoxFuture, Error};

type Decode<T> = fn(&Response) -> Result<T, String>;

/// A request that is sent when it is awaited. It borrows nothing, so it can be spawned.
#[must_use = "a call does nothing unless it is awaited"]
pub struct Call<T> {
    /// Taken by the first poll.
    unsent: Option<(Client, Request, Decode<T>)>,
    running: Option<BoxFuture<Result<T, Error>>>,
}

impl<T: Send + 'static> Call<T> {
    pub(crate) fn new(client: &Client, request: Result<Request, Error>, decode: Decode<T>) -> Self {
        match request {
            Ok(request) => Self {
                unsent: Some((client.clone(), request, decode)),
                running: None,
            },
            Err(error) => Self::failed(error),
        }
    }

    pub(crate) fn failed(error: Error) -> Self {
        Self {
            unsent: None,
            running: Some(Box::pin(async { Err(error) })),
        }
    }

    /// Makes the call fail with [`Changed`](crate::ErrorKind::Changed) unless the object still has
    /// this `ETag`. Call it before the first poll.
    pub fn if_match(mut self, etag: impl Into<String>) -> Self {
        if let Some((_, request, _)) = &mut self.unsent {
            request.if_match = Some(etag.into());
        }
        self
    }
}

impl<T: Send + 'static> Future for Call<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some((client, request, decode)) = self.unsent.take() {
            self.running = Some(Box::pin(async move { client.send(&request, decode).await }));
        }
        let running = self.running.as_mut().expect("a call is unsent or running");
        running.as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}
