//! Finds the underlying cause of a failed request.

use std::error::Error;
use std::io;

/// Returns the first error of type `E` in the source chain.
pub(super) fn find_cause<'a, E: Error + 'static>(
    error: &'a (dyn Error + 'static),
) -> Option<&'a E> {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.filter_map(|error| error.downcast_ref()).next()
}

/// Returns how an established connection has failed, if the operating system reported that.
pub(super) fn socket_error(error: &hyper_util::client::legacy::Error) -> Option<io::ErrorKind> {
    let cause =
        find_cause::<io::Error>(error).or_else(|| find_cause::<h2::Error>(error)?.get_io())?;
    (!error.is_connect()).then(|| cause.kind())
}
