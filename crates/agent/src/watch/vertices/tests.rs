//! Tests of the mapping from watch events to vertices, and of polling without kernel watches.

use super::*;
use quorate_base::ident::ResourceId;

fn vertex(name: &str) -> VertexId {
    VertexId { resource: ResourceId::new("file", name), graph_number: 1 }
}

fn on(file_watcher: FileWatcherHandle) -> Watches {
    Watches::new(file_watcher, Commands::new().0)
}

fn exhausted() -> Option<WatchError> {
    Some(WatchError { message: "none left".to_owned(), exhausted: true })
}

async fn add(
    watches: &mut Watches,
    vertex: &VertexId,
    path: &str,
    now: Instant,
) -> Result<(), String> {
    let wanted = vec![Watch::Path { path: Path::new(path).into(), children: false }];
    watches.add_all(vec![(vertex.clone(), wanted)], now).await.remove(0).1
}

#[tokio::test]
async fn missing_kernel_watch_is_no_error() {
    let file_watcher =
        FileWatcherHandle::answering(|path| if path == "/one" { exhausted() } else { None });
    let mut watches = on(file_watcher);
    let (one, two) = (vertex("one"), vertex("two"));
    let start = Instant::now();
    assert_eq!(add(&mut watches, &one, "/one", start).await, Ok(()), "the path is polled");
    assert_eq!(add(&mut watches, &two, "/two", start).await, Ok(()));
    assert_eq!((watches.next_tick(), watches.polled.len()), (None, 1));
    let (id, _) = watches.paths.iter().find(|(_, vertex)| **vertex == one).unwrap();
    let (id, news) = (*id, WatchNews { vertex: one.clone(), watching: None, happened: true });
    for _ in 0..3 {
        let lost = WatchEvent { id, happened: true, error: exhausted(), unclosed: false };
        assert_eq!(watches.take_event(lost), Some(news.clone()));
    }
    assert_eq!(
        watches.take_event(WatchEvent { id, happened: true, error: None, unclosed: false }),
        Some(news)
    );
    assert_eq!(watches.polled.len(), 0, "the path has a kernel watch again");
    watches.take_event(WatchEvent { id, happened: true, error: exhausted(), unclosed: false });
    watches.remove(&one).await;
    assert_eq!(watches.polled.len(), 0);
}

#[tokio::test]
async fn denied_watch_is_an_error() {
    let denied = || Some(WatchError { message: "denied".to_owned(), exhausted: false });
    let mut watches = on(FileWatcherHandle::answering(move |_| denied()));
    let added = add(&mut watches, &vertex("one"), "/one", Instant::now()).await;
    assert_eq!((added, watches.next_tick()), (Err("denied".to_owned()), None));
}

#[tokio::test]
async fn each_vertex_gets_its_own_result() {
    let refused = || Some(WatchError { message: "no".to_owned(), exhausted: false });
    let file_watcher =
        FileWatcherHandle::answering(move |path| if path == "/two" { refused() } else { None });
    let mut watches = on(file_watcher);
    let entry = |path: &str| Watch::Path { path: Path::new(path).into(), children: false };
    let wanted = vec![
        (vertex("one"), vec![entry("/one"), Watch::Key("k".to_owned())]),
        (vertex("none"), Vec::new()),
        (vertex("two"), vec![entry("/three"), entry("/two")]),
    ];
    let answers = watches.add_all(wanted, Instant::now()).await;
    let refusal = Err("no".to_owned());
    let expected = [(vertex("one"), Ok(())), (vertex("none"), Ok(())), (vertex("two"), refusal)];
    assert_eq!(answers, expected);
    assert_eq!(watches.of_key("k").len(), 1);
    assert_eq!(watches.paths.len(), 3, "a rejected watch stays registered");
}

#[tokio::test]
async fn working_watch_does_not_clear_the_error_of_another() {
    let mut watches = on(FileWatcherHandle::answering(|_| None));
    let one = vertex("one");
    let entry = |path: &str| Watch::Path { path: Path::new(path).into(), children: false };
    let wanted = vec![entry("/a"), entry("/b"), entry("/c")];
    let now = Instant::now();
    watches.add_all(vec![(one.clone(), wanted)], now).await;
    let ids: BTreeSet<u64> = watches.paths.keys().copied().collect();
    let ids: Vec<u64> = ids.into_iter().collect();
    let mut tell = |at: usize, why: Option<&str>| {
        let error = why.map(|why| WatchError::from(why.to_owned()));
        watches
            .take_event(WatchEvent { id: ids[at], happened: true, error, unclosed: false })
            .unwrap()
            .watching
    };
    assert_eq!(tell(0, Some("a is gone")), Some(Some("a is gone".to_owned())));
    assert_eq!(tell(1, None), None, "the error of /a remains");
    assert_eq!(tell(2, Some("c is gone")), None, "only the first error is reported");
    assert_eq!(tell(0, None), Some(Some("c is gone".to_owned())));
    assert_eq!(tell(0, None), None);
    assert_eq!(tell(2, None), Some(None), "all watches work again");
}

#[tokio::test]
async fn each_refused_watch_of_a_vertex_is_recorded() {
    let file_watcher =
        FileWatcherHandle::answering(|path| (path != "/c").then(|| path.to_owned().into()));
    let mut watches = on(file_watcher);
    let one = vertex("one");
    let entry = |path: &str| Watch::Path { path: Path::new(path).into(), children: false };
    let wanted = vec![(one.clone(), vec![entry("/a"), entry("/b"), entry("/c")])];
    let answers = watches.add_all(wanted, Instant::now()).await;
    assert_eq!(answers, [(one.clone(), Err("/a".to_owned()))]);
    assert_eq!(watches.errors[&one].len(), 2);
    watches.remove(&one).await;
    assert_eq!(watches.error_of(&one), None);
}

#[tokio::test]
async fn timer_set_again_ticks_once_at_its_new_interval() {
    let mut watches = on(FileWatcherHandle::answering(|_| None));
    let (one, other) = (vertex("one"), vertex("other"));
    let (start, second) = (Instant::now(), Duration::from_secs(1));
    let every =
        |vertex: &VertexId, seconds| vec![(vertex.clone(), vec![Watch::Every(seconds * second)])];
    watches.add_all(every(&one, 2), start).await;
    watches.add_all(every(&other, 100), start).await;
    watches.add_all(every(&vertex("third"), 100), start).await;
    for _ in 0..50 {
        watches.remove(&one).await;
        watches.add_all(every(&one, 3), start).await;
    }
    assert!(watches.ticks.len() < 8, "{} ticks are kept for three timers", watches.ticks.len());
    assert_eq!(watches.due(start + 2 * second), []);
    assert_eq!(watches.due(start + 3 * second), std::slice::from_ref(&one));
    assert_eq!(watches.due(start + 6 * second), std::slice::from_ref(&one));
    watches.remove(&one).await;
    assert_eq!(watches.due(start + 9 * second), []);
    assert_eq!(watches.due(start + 100 * second).len(), 2);
}

#[tokio::test]
async fn vertex_is_watched_when_all_its_commands_have_started() {
    let mut watches = on(FileWatcherHandle::answering(|_| None));
    let one = vertex("one");
    let entry = Watch::Path { path: Path::new("/a").into(), children: false };
    let command = || Watch::Command(quorate_machine::process::Line::default());
    let wanted = vec![(one.clone(), vec![command(), entry, command()])];
    assert_eq!(watches.add_all(wanted, Instant::now()).await, [], "the result comes later");
    let mut tell = |id, happened, why: Option<&str>| {
        let error = why.map(|why| WatchError::from(why.to_owned()));
        let news = watches.take_event(WatchEvent { id, happened, error, unclosed: false }).unwrap();
        (news.watching, news.happened)
    };
    let ids = [SOURCE_IDS + 1, SOURCE_IDS + 3];
    let watched = |watches: &Watches| {
        let more = watches.vertex_watches[&one].more.as_ref();
        more.map_or_default(|more| more.commands.clone())
    };
    assert_eq!(tell(ids[0], false, Some("no")), (None, false));
    assert_eq!(tell(ids[1], false, None), (Some(Some("no".to_owned())), false));
    assert_eq!(tell(ids[1], true, None), (None, true));
    assert_eq!(tell(ids[0], false, None), (Some(None), false));
    assert_eq!(watched(&watches), ids);
}

#[tokio::test]
async fn unwatched_graph_file_is_polled() {
    let mut watches = on(FileWatcherHandle::answering(|_| exhausted()));
    let begin = Instant::now();
    watches.add_source(Path::new("/graph.yaml").into()).await.unwrap();
    let first = watches.next_tick().unwrap();
    assert!(first >= begin + POLL);
    assert!(!watches.take_due_source_poll(begin) && watches.take_due_source_poll(first));
    assert!(!watches.take_due_source_poll(first), "the next poll is not due yet");
    assert_eq!(watches.next_tick(), Some(first + POLL));
    watches.take_source_event(0, None, first);
    assert_eq!(watches.next_tick(), None);
    watches.take_source_event(0, Some("denied".to_owned().into()), first);
    assert!(watches.take_due_source_poll(first + POLL), "any watch error leads to polling");
}
