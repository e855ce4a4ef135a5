//! Tests of requests that the receiver's host ignores, as it does while its listen queue is full.

use std::io;
use std::time::Duration;

use socket2::{SockFilter, SockRef};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::fixture::*;
use super::http1::{call, http};
use crate::executor::*;
use crate::model::Body;

/// Long enough for a retransmission, and shorter than the deadline for acknowledgements.
const TIMEOUT: Duration = Duration::from_millis(1_500);
/// A segment without data is at most this long.
const TCP_HEADER_MAX: u32 = 60;
const LARGE_BODY_BYTES: usize = 8 << 20;

/// Returns a listener whose host drops all segments that are longer than `length`, and a request for it.
async fn dropping_segments_over(length: u32) -> (TcpListener, DeliveryRequest) {
    const LOAD_LENGTH: u16 = 0x80;
    const JUMP_IF_GREATER: u16 = 0x25;
    const RETURN: u16 = 0x06;
    let filter = [
        SockFilter::new(LOAD_LENGTH, 0, 0, 0),
        SockFilter::new(JUMP_IF_GREATER, 0, 1, length),
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
    ];

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    SockRef::from(&listener).attach_filter(&filter).unwrap();

    let mut request = call(http(&format!("http://{}/", listener.local_addr().unwrap())));
    request.timeout = TIMEOUT.into();
    (listener, request)
}

fn set_body(request: &mut DeliveryRequest, bytes: usize) {
    request.http.body = Body::Text("x".repeat(bytes));
}

#[tokio::test]
async fn server_that_does_not_read_a_large_body_has_accepted_the_connection() {
    let (_listener, mut request) = dropping_segments_over(u32::MAX).await;
    set_body(&mut request, LARGE_BODY_BYTES);

    let result = HttpDelivery::new(&settings()).deliver(request).await;
    assert_eq!(result.connection, ConnectionAge::New);
}

#[tokio::test]
async fn deadline_for_acknowledgements_says_that_the_connection_was_not_accepted() {
    let (_listener, mut request) = dropping_segments_over(TCP_HEADER_MAX).await;
    let delivery = HttpDelivery::new(&settings());

    // The first delivery that another node could repeat turns the deadline on.
    let _ = delivery.deliver_or_give_up(request.clone(), TIMEOUT).await;
    request.timeout = Duration::from_secs(60).into();
    let result = delivery.deliver(request).await;

    assert_eq!(result.failure.unwrap().kind, FailureKind::Broken);
    assert_eq!(result.connection, ConnectionAge::Unaccepted);
}

#[tokio::test]
async fn timeout_says_that_the_connection_was_not_accepted() {
    let delivery = HttpDelivery::new(&settings());

    for length in [0, TCP_HEADER_MAX] {
        let (_listener, request) = dropping_segments_over(length).await;
        let result = delivery.deliver(request).await;

        let failure = result.failure.unwrap();
        assert_eq!(result.connection, ConnectionAge::Unaccepted, "{length}");
        assert_eq!(failure.kind, FailureKind::Timeout);
        assert!(failure.text.ends_with("while connecting"), "{failure:?}");
    }
}

#[tokio::test]
async fn request_that_has_timed_out_unacknowledged_does_not_arrive_later() {
    // The larger body does not fit into the socket's buffer.
    tokio::join!(assert_withdrawn(100), assert_withdrawn(LARGE_BODY_BYTES));
}

async fn assert_withdrawn(body_bytes: usize) {
    let (listener, mut request) = dropping_segments_over(TCP_HEADER_MAX).await;
    set_body(&mut request, body_bytes);
    let delivery = HttpDelivery::new(&settings());
    let result = delivery.deliver(request).await;
    assert_eq!(result.failure.unwrap().kind, FailureKind::Timeout);

    // A connection that is closed normally would keep the server waiting for the retransmission.
    let (mut connection, _) = listener.accept().await.unwrap();
    let read = tokio::time::timeout(Duration::from_secs(20), connection.read(&mut [0])).await;
    let error = read.expect("the connection is still open").unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn unacknowledged_request_is_left_to_another_node_even_after_a_short_timeout() {
    let (_listener, request) = dropping_segments_over(TCP_HEADER_MAX).await;
    let delivery = HttpDelivery::new(&settings());

    let result = delivery.deliver_or_give_up(request, TIMEOUT).await;
    assert_eq!(result, Err(RouteError::Unacknowledged));
}
