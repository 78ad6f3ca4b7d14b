//! Query ports with several sockets.

use super::*;

#[test]
fn nodes_with_any_number_of_sockets_call_each_other_across_a_restart() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let authority = Authority::generate("test").unwrap();
    let start = |id: u8, ports: NodeAddress, sockets| {
        let credentials = issue(&authority, NodeId(id.into()), Roles::ALL);
        let address = NodeAddress { ip: [127, 0, 0, id].into(), ..ports };
        let link = QuicLink::bind_sharded(&credentials, address, |_| None, sockets).unwrap();
        serve_echo(&*link);
        link
    };
    let call_all = |links: &[Arc<QuicLink>]| {
        for from in links {
            from.set_addresses(links.iter().map(|link| (link.local(), link.address())));
            let calls = || async {
                for to in links {
                    let body = Bytes::from(vec![to.local().0 as u8; 100_000]);
                    let frames = from.call(to.local(), &QUERY, body.clone(), Some(PATIENCE));
                    assert!(frames.try_collect::<Vec<_>>().await.unwrap() == [body]);
                }
            };
            // Each thread has another pool.
            std::thread::scope(|scope| {
                for _ in links {
                    scope.spawn(|| runtime.block_on(calls()));
                }
            });
        }
    };
    let mut links: Vec<_> = (1..=5).map(|id| start(id, FREE_PORTS, usize::from(id))).collect();
    call_all(&links);
    runtime.block_on(links[3].reconnect());
    runtime.block_on(links[4].close());
    links[4] = start(5, links[4].address(), 3);
    call_all(&links);
}
