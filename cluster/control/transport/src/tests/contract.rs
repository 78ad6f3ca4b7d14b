//! What every `Link` guarantees.

use super::*;
use cluster_base::rpc::{FRAME_BYTES_MAX, LocalNetwork};
use futures_util::future::try_join_all;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tokio::sync::{Barrier, watch};

static CUSTOM: Method = Method { name: "custom", plane: Plane::Bulk, callers: Roles::ALL };

#[tokio::test]
async fn in_process() {
    let network = LocalNetwork::default();
    contract(&*network.attach(BROKER, Roles::BROKER), &*network.attach(CONTROLLER, Roles::CONTROLLER)).await;
}

#[tokio::test]
async fn over_quic() {
    let (_, broker, controller) = pair();
    contract(&*broker, &*controller).await;
}

#[tokio::test]
async fn to_the_same_node() {
    let (_, _, controller) = pair();
    contract(&*controller, &*controller).await;
}

async fn contract(from: &dyn Link, to: &dyn Link) {
    serve_echo(to);
    refusals(from, to).await;
    for method in [&QUERY, &CONTROL, &BULK] {
        for length in [0, 1, 1500, 3 << 19] {
            let body: Bytes = (0..length).map(|i| (i % 251) as u8).collect();
            assert!(call(from, method, body.clone()).await.unwrap() == [body], "{length} bytes");
        }
    }
    an_error_is_the_last_frame(from, to).await;
    deadlines_and_cancellation_drop_the_handler(from, to).await;
    a_slow_reader_holds_back_only_its_own_call(from, to).await;
    calls_run_concurrently(from, to).await;
}

async fn refusals(from: &dyn Link, to: &dyn Link) {
    static FOR_SERVERS: Method = Method { name: "servers", plane: Plane::Control, callers: Roles::SERVER };
    to.serve(&FOR_SERVERS, Arc::new(|_| stream::empty().boxed()));
    assert_refused(call(from, &FOR_SERVERS, "").await, "needs one of the roles server");
    assert_refused(call(from, &CUSTOM, vec![0; 4 << 20]).await, "unknown method `custom`");
    assert_refused(call(from, &QUERY, vec![0; FRAME_BYTES_MAX + 1]).await, "larger than");
    let unknown = from.call(NodeId(99), &QUERY, Bytes::new(), None).next().await;
    assert!(matches!(unknown, Some(Err(RpcError::Unreachable(_)))), "{unknown:?}");
}

async fn an_error_is_the_last_frame(from: &dyn Link, to: &dyn Link) {
    let failure = || Err(RpcError::Failed("disk full".to_owned()));
    to.serve(
        &CUSTOM,
        Arc::new(move |request| {
            let seen = format!("{} {}", request.caller, request.deadline.is_some());
            stream::iter([Ok(seen.into()), failure(), Ok("late".into())]).boxed()
        }),
    );
    for timeout in [None, Some(PATIENCE)] {
        let frames: Vec<_> = from.call(CONTROLLER, &CUSTOM, Bytes::new(), timeout).collect().await;
        assert_eq!(frames, [Ok(format!("{} {}", from.local(), timeout.is_some()).into()), failure()]);
    }
}

async fn deadlines_and_cancellation_drop_the_handler(from: &dyn Link, to: &dyn Link) {
    let running = watch::Sender::new(Bytes::new());
    let counter = running.clone();
    to.serve(
        &CUSTOM,
        Arc::new(move |_| {
            let held = counter.subscribe();
            stream::iter([()]).chain(stream::pending()).map(move |()| Ok(held.borrow().clone())).boxed()
        }),
    );
    let mut frames = from.call(CONTROLLER, &CUSTOM, Bytes::new(), None);
    frames.next().await.unwrap().unwrap();
    assert_eq!(running.receiver_count(), 1);
    drop(frames);
    eventually(|| running.receiver_count() == 0).await;

    let frames = from.call(CONTROLLER, &CUSTOM, Bytes::new(), Some(Duration::from_millis(100)));
    assert_eq!(frames.try_collect::<Vec<_>>().await, Err(RpcError::Timeout));
    eventually(|| running.receiver_count() == 0).await;
}

async fn a_slow_reader_holds_back_only_its_own_call(from: &dyn Link, to: &dyn Link) {
    let produced = Arc::new(AtomicUsize::new(0));
    let counter = produced.clone();
    to.serve(
        &CUSTOM,
        Arc::new(move |_| {
            let counter = counter.clone();
            stream::repeat_with(move || Ok(vec![counter.fetch_add(1, SeqCst) as u8; 64 << 10].into())).boxed()
        }),
    );
    let mut frames = from.call(CONTROLLER, &CUSTOM, Bytes::new(), None);
    for read in 0..40 {
        assert_eq!(frames.next().await.unwrap().unwrap()[0], read as u8);
        assert_eq!(call(from, &BULK, "other").await.unwrap(), ["other"]);
        assert!(produced.load(SeqCst) <= read + 18, "more than a window ahead");
    }
}

async fn calls_run_concurrently(from: &dyn Link, to: &dyn Link) {
    const CALLS: usize = 4096;
    let all_started = Arc::new(Barrier::new(CALLS));
    to.serve(
        &QUERY,
        Arc::new(move |request| {
            let all_started = all_started.clone();
            let echo = async move {
                all_started.wait().await;
                Ok(request.body)
            };
            stream::once(echo).boxed()
        }),
    );
    let responses = try_join_all((0..CALLS).map(|i| call(from, &QUERY, i.to_string()))).await.unwrap();
    assert!(responses.iter().enumerate().all(|(i, response)| *response == [i.to_string()]));
}
