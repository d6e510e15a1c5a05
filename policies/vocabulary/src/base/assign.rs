//! Bipartite matching of requirement lines to available items.
//!
//! Why it exists: whether a node has enough disks, NICs and GPUs for all lines at once is a generic matching problem. What it never
//! does: inspect an item; the caller decides which item fits which line.

/// Assigns each line up to its requested number of items from `stock`, earlier lines first, and returns the count per line. The
/// matching is maximal in size: an earlier line gives up an item if it can take another (augmenting paths; Kuhn 1955). A greedy
/// assignment would reject suitable nodes when neither of two lines is stricter than the other, such as a faster port and a port with
/// RDMA.
pub(crate) fn assign<L, S>(
    lines: &[(L, u32)],
    stock: &[(S, u32)],
    fits: impl Fn(&L, &S) -> bool,
) -> Vec<u32> {
    let fits: Vec<Vec<bool>> =
        lines.iter().map(|(line, _)| stock.iter().map(|(item, _)| fits(line, item)).collect()).collect();
    let mut table = Matching {
        fits,
        left: stock.iter().map(|(_, count)| *count).collect(),
        assigned: vec![vec![0; stock.len()]; lines.len()],
    };
    for (line, (_, count)) in lines.iter().enumerate() {
        for _ in 0..*count {
            if !table.augment(line, &mut vec![false; stock.len()]) {
                break;
            }
        }
    }
    table.assigned.iter().map(|items| items.iter().sum()).collect()
}

/// The assigned counts, indexed by line, then by item.
struct Matching {
    fits: Vec<Vec<bool>>,
    left: Vec<u32>,
    assigned: Vec<Vec<u32>>,
}

impl Matching {
    /// Assigns one more item to a line, reassigning other lines' items if necessary. `seen` marks the items already tried.
    fn augment(&mut self, line: usize, seen: &mut [bool]) -> bool {
        for item in 0..self.left.len() {
            let fits = self.fits.get(line).and_then(|fits| fits.get(item)) == Some(&true);
            let is_new = fits && seen.get_mut(item).is_some_and(|seen| !std::mem::replace(seen, true));
            if is_new && (self.take_free(item) || self.reassign(item, seen)) {
                return self.add(line, item);
            }
        }
        false
    }

    fn take_free(&mut self, item: usize) -> bool {
        let left = self.left.get_mut(item).filter(|left| **left > 0);
        left.map(|left| *left -= 1).is_some()
    }

    /// Frees an item by assigning a different one to a line that holds it.
    fn reassign(&mut self, item: usize, seen: &mut [bool]) -> bool {
        for holder in 0..self.assigned.len() {
            let holds = |table: &Matching| {
                table.assigned.get(holder).and_then(|row| row.get(item)).copied() > Some(0)
            };
            if holds(self) && self.augment(holder, seen) {
                let given = self.assigned.get_mut(holder).and_then(|row| row.get_mut(item));
                return given.map(|given| *given -= 1).is_some();
            }
        }
        false
    }

    fn add(&mut self, line: usize, item: usize) -> bool {
        self.assigned.get_mut(line).and_then(|row| row.get_mut(item)).map(|given| *given += 1).is_some()
    }
}
