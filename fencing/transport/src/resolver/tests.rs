use super::*;
use std::sync::mpsc;

const PATIENCE: Duration = Duration::from_secs(60);

type Reply = mpsc::Sender<Result<Vec<SocketAddr>, LookupFailure>>;

/// A resolver whose look-ups block until the test replies.
fn scripted() -> (Arc<Resolver>, mpsc::Receiver<(String, Reply)>) {
    let (sender, queries) = mpsc::channel();
    let resolver = Resolver::new(move |name| {
        let (reply, replied) = mpsc::channel();
        sender.send((name.to_owned(), reply)).map_err(|_| LookupFailure::NoSuchName)?;
        replied.recv().unwrap_or(Err(LookupFailure::NoSuchName))
    });
    (resolver, queries)
}

fn at(last: u8) -> Vec<SocketAddr> {
    vec![SocketAddr::from(([192, 0, 2, last], 0))]
}

/// Records a lookup result that is old enough to need a refresh.
fn seed_cache(
    resolver: &Resolver,
    name: &str,
    found: Result<Vec<SocketAddr>, LookupFailure>,
    took: Duration,
) {
    let mut state = resolver.state();
    state.entry(name).unwrap();
    state.record_result(name, found, took);
    state.entry(name).unwrap().cached.as_mut().unwrap().at = Instant::now().checked_sub(CACHE_TTL);
}

#[tokio::test]
async fn a_silent_name_server_holds_few_threads_and_delays_neither_known_nor_new_names() {
    let (resolver, queries) = scripted();
    let names = Vec::from_iter((0..100).map(|n| format!("h{n}")));
    names.iter().for_each(|name| seed_cache(&resolver, name, Ok(at(1)), Duration::ZERO));
    let twice = names.iter().chain(&names).map(|name| resolver.resolve(name, Priority::First));
    assert!(futures::future::join_all(twice).await.into_iter().all(|found| found.unwrap() == at(1)));
    let hanging = Vec::from_iter((0..THREADS_MAX).map(|_| queries.recv_timeout(PATIENCE).unwrap()));
    assert_eq!(resolver.state().background.names.len(), names.len() - hanging.len());
    assert!(resolver.state().names["h0"].wait().is_none(), "only the first callers wait");

    resolver.prefetch("new");
    let (found, ()) = tokio::join!(biased; resolver.resolve("new", Priority::First), async {
        let (name, reply) = queries.recv_timeout(PATIENCE).unwrap();
        assert_eq!(name, "new");
        reply.send(Ok(at(2))).unwrap();
    });
    assert_eq!(found.unwrap(), at(2));
}

#[tokio::test]
async fn only_a_prompt_denial_or_a_new_answer_replaces_known_addresses() {
    for (found, took, expected) in [
        (Ok(at(2)), Duration::ZERO, Some(at(2))),
        (Err(LookupFailure::NoSuchName), Duration::ZERO, None),
        (Err(LookupFailure::NoSuchName), NOT_FOUND_DELAY_MAX, Some(at(1))),
        (Err(LookupFailure::Unanswered(NO_REPLY.to_owned())), Duration::ZERO, Some(at(1))),
    ] {
        let (resolver, _unanswered) = scripted();
        seed_cache(&resolver, "bmc", Ok(at(1)), Duration::ZERO);
        seed_cache(&resolver, "bmc", found, took);
        assert_eq!(resolver.resolve("bmc", Priority::First).await.ok(), expected);
    }
}

#[tokio::test]
async fn addresses_of_an_earlier_process_are_used_only_while_the_name_server_is_silent() {
    let (earlier, _unanswered) = scripted();
    seed_cache(&earlier, "bmc", Ok(at(1)), Duration::ZERO);
    seed_cache(&earlier, "gone", Err(LookupFailure::NoSuchName), Duration::ZERO);
    let known = earlier.state().known();
    assert_eq!(known, KnownNames::from([("bmc".to_owned(), at(1))]));

    let (resolver, queries) = scripted();
    resolver.state().restore(known);
    assert_eq!(resolver.resolve("bmc", Priority::First).await.unwrap(), at(1));
    assert_eq!(resolver.state().first.threads, 1, "the look-up does not queue behind the refreshes");

    let mut ended = resolver.state().names["bmc"].pending.as_ref().unwrap().end.subscribe();
    let (_, reply) = queries.recv_timeout(PATIENCE).unwrap();
    reply.send(Ok(at(2))).unwrap();
    ended.changed().await.unwrap_err();
    assert_eq!(resolver.state().known()["bmc"], at(2));
}

#[test]
fn names_are_bounded_and_unused_ones_make_room() {
    let mut state = ResolverState::default();
    assert!(state.entry(&"x".repeat(NAME_BYTES_MAX + 1)).is_err());
    (0..NAMES_MAX).for_each(|n| assert!(state.entry(&n.to_string()).is_ok()));
    assert!(state.entry("new").is_err());
    state.entry("0").unwrap().used -= UNUSED_MAX;
    assert!(state.entry("new").is_ok());
}

#[tokio::test]
async fn literal_addresses_and_the_hosts_file_resolve() {
    for literal in ["192.0.2.1:623", "[2001:db8::1]:623", "[fe80::1%1]:623"] {
        assert_eq!(resolve_address(literal).await.unwrap(), [literal.parse().unwrap()]);
    }
    assert_eq!(resolve("[::1]", 1).await.unwrap(), ["[::1]:1".parse().unwrap()]);
    let local = resolve_address("localhost:80").await.unwrap();
    assert!(local.iter().all(|it| it.ip().is_loopback() && it.port() == 80), "{local:?}");
    assert!(resolve_address("localhost").await.is_err());
}
