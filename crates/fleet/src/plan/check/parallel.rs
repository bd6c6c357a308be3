//! Spreads the work for many hosts over the processors.

use std::num::NonZero;
use std::thread;

/// The maximum number of threads. Each has its own copy of the results that hosts share.
const THREADS_MAX: usize = 8;

/// Fewer items are not worth a thread.
const ITEMS_MIN: usize = 16;

/// The stack of a thread is as large as that of the main thread.
const STACK_BYTES: usize = 8 << 20;

/// Calls `work` for each item, and returns the results in the order of the items. Each thread takes
/// adjacent items, and has its own state.
pub(super) fn map<T: Sync, S: Default, R: Send>(
    items: &[T],
    work: impl Fn(&mut S, &T) -> R + Sync,
) -> Vec<R> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
    let mut chunks = items.chunks(items.len().div_ceil(threads).max(ITEMS_MIN));
    let run = |chunk: &[T]| -> Vec<R> {
        let mut state = S::default();
        chunk.iter().map(|item| work(&mut state, item)).collect()
    };
    let (run, first) = (&run, chunks.next().unwrap_or_default());
    thread::scope(|scope| {
        let mut others = Vec::new();
        for chunk in chunks {
            let builder = thread::Builder::new().stack_size(STACK_BYTES);
            others.push((chunk, builder.spawn_scoped(scope, move || run(chunk))));
        }
        let mut results = run(first);
        for (chunk, thread) in others {
            results.extend(match thread {
                Ok(thread) => thread.join().unwrap_or_else(|why| std::panic::resume_unwind(why)),
                // If no thread can be started, the current one does the work.
                Err(_) => run(chunk),
            });
        }
        results
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_have_the_order_of_the_items() {
        for count in [0, 1, 17, 1_000] {
            let items: Vec<usize> = (0..count).collect();
            assert_eq!(super::map(&items, |(): &mut (), item| *item), items);
        }
    }
}
