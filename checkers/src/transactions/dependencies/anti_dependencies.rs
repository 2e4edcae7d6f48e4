//! Anti-dependencies from many readers to many writers, using a linear number of edges.

use crate::graph::{Edges, Rel};

/// The largest number of edges added directly rather than through auxiliary nodes.
const DIRECT_MAX: usize = 4;

/// Connects every reader to every writer except itself, and returns the new node count. `writers`
/// must be sorted and distinct.
///
/// Auxiliary node `nodes + i` reaches writers `0..=i`, and `nodes + len + i` reaches writers `i..`.
/// A reader that is also writer `i` uses the ranges on either side of `i`.
pub(crate) fn join(
    readers: impl ExactSizeIterator<Item = u32>,
    writers: &[u32],
    nodes: u32,
    edges: &mut Edges,
) -> u32 {
    if readers.len() * writers.len() <= DIRECT_MAX {
        for reader in readers {
            for &writer in writers.iter().filter(|&&writer| writer != reader) {
                edges.push(reader, writer, Rel::RW);
            }
        }
        return nodes;
    }
    let len = writers.len() as u32;
    let (upto, since) = (|i: u32| nodes + i, |i: u32| nodes + len + i);
    for (i, &writer) in (0..).zip(writers) {
        edges.push(upto(i), writer, Rel::AUX);
        edges.push(since(i), writer, Rel::AUX);
        if i > 0 {
            edges.push(upto(i), upto(i - 1), Rel::AUX);
            edges.push(since(i - 1), since(i), Rel::AUX);
        }
    }
    for reader in readers {
        match writers.binary_search(&reader) {
            Ok(i) => {
                let i = i as u32;
                if i > 0 {
                    edges.push(reader, upto(i - 1), Rel::RW);
                }
                if i + 1 < len {
                    edges.push(reader, since(i + 1), Rel::RW);
                }
            }
            Err(_) => edges.push(reader, since(0), Rel::RW),
        }
    }
    nodes + 2 * len
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Budget;
    use crate::graph::{Graph, Stop};

    #[test]
    fn each_reader_reaches_every_other_writer() -> Result<(), Stop> {
        let budget = Budget::unlimited();
        for writers in [&[1, 3][..], &[0, 2, 3, 5, 6], &[4]] {
            let graph = Graph::build(&budget, |edges| join(0..8, writers, 8, edges))?;
            for reader in 0..8 {
                let mut reached: Vec<u32> = Vec::new();
                let mut next: Vec<u32> = graph.out(reader).map(|(to, _)| to).collect();
                while let Some(node) = next.pop() {
                    if node < 8 {
                        reached.push(node);
                    } else {
                        next.extend(graph.out(node).map(|(to, _)| to));
                    }
                }
                reached.sort_unstable();
                reached.dedup();
                let expected: Vec<u32> =
                    writers.iter().copied().filter(|&writer| writer != reader).collect();
                assert_eq!(reached, expected, "{reader}");
            }
        }
        Ok(())
    }
}
