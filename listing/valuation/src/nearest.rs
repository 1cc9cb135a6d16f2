//! A k-d tree over place and date, and a best-first search across the trees of several blocks.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;

use crate::home::Plane;
use crate::reach::Trace;
use crate::{Block, Home, HomeType, Sale, unlocated};

const LEAF_SALES: usize = 32;
/// Nodes that span more days are split by date, so that a long history does not slow searches.
const SPAN_DAYS: i32 = 1_500;
pub(crate) const RADIUS_KM: f32 = 25.0;

/// A range of sales and their bounds in latitude, longitude and date.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    low: [i32; 3],
    high: [i32; 3],
    /// One bit for each type of home that is present.
    kinds: u8,
    sales: Range<u32>,
    /// The index of the second child, or 0 in a leaf. The first child follows its parent.
    second: u32,
}

fn key(sale: &Sale) -> [i32; 3] {
    [sale.point()[0], sale.point()[1], sale.day]
}

impl Node {
    fn cover(&mut self, sale: &Sale) {
        self.kinds |= 1 << sale.home.kind as u8;
        for (axis, value) in key(sale).into_iter().enumerate() {
            self.low[axis] = self.low[axis].min(value);
            self.high[axis] = self.high[axis].max(value);
        }
    }

    /// Returns how much the bounds must grow to cover a sale. A day counts as about a metre.
    fn growth(&self, sale: &Sale) -> u64 {
        let key = key(sale);
        let gap =
            |axis: usize| key[axis].abs_diff(key[axis].clamp(self.low[axis], self.high[axis]));
        u64::from(gap(0)) + u64::from(gap(1)) + 100 * u64::from(gap(2))
    }
}

/// Makes room for a sale in a nonempty tree, and returns its position among the sales.
pub(crate) fn insert(tree: &mut [Node], sale: &Sale) -> u32 {
    let mut index = 0;
    loop {
        tree[index].cover(sale);
        tree[index].sales.end += 1;
        let second = tree[index].second as usize;
        if second == 0 {
            break;
        }
        index = std::cmp::min_by_key(index + 1, second, |child| tree[*child].growth(sale));
    }
    // The nodes after a leaf are those whose sales follow its own.
    for node in &mut tree[index + 1..] {
        node.sales = node.sales.start + 1..node.sales.end + 1;
    }
    tree[index].sales.end - 1
}

/// Closes the gap that a sale has left. The bounds stay, because wider ones are merely slower.
pub(crate) fn remove(tree: &mut [Node], position: u32) {
    let shifted = |at: u32| at - u32::from(at > position);
    for node in tree {
        node.sales = shifted(node.sales.start)..shifted(node.sales.end);
    }
}

/// Reorders the sales and returns their tree.
pub(crate) fn build(sales: &mut [Sale]) -> Vec<Node> {
    let mut tree = Vec::new();
    if !sales.is_empty() {
        split(sales, 0, &mut tree);
    }
    tree.shrink_to_fit();
    tree
}

fn split(sales: &mut [Sale], offset: u32, tree: &mut Vec<Node>) {
    let range = offset..offset + sales.len() as u32;
    let mut node =
        Node { low: [i32::MAX; 3], high: [i32::MIN; 3], kinds: 0, sales: range, second: 0 };
    sales.iter().for_each(|sale| node.cover(sale));
    let [height, width, days] = [0, 1, 2].map(|axis| node.high[axis] - node.low[axis]);
    let index = tree.len();
    tree.push(node);
    if sales.len() > LEAF_SALES {
        let axis = if days > SPAN_DAYS { 2 } else { usize::from(width > height) };
        let middle = sales.len() / 2;
        sales.select_nth_unstable_by_key(middle, |sale| key(sale)[axis]);
        split(&mut sales[..middle], offset, tree);
        tree[index].second = tree.len() as u32;
        split(&mut sales[middle..], offset + middle as u32, tree);
    }
}

/// A sale and its distance from the subject.
#[derive(Clone, Copy)]
pub(crate) struct Neighbour<'a> {
    pub(crate) sale: &'a Sale,
    pub(crate) km: f32,
}

/// A search for the sales nearest to a home.
pub(crate) struct Search<'a> {
    pub(crate) home: &'a Home,
    pub(crate) days: Range<i32>,
    pub(crate) kind: Option<HomeType>,
    pub(crate) count: usize,
    /// The greatest distance, if the home has coordinates.
    pub(crate) km: f32,
}

impl Search<'_> {
    /// Returns the nearest accepted sales, nearest first.
    pub(crate) fn run<'a>(
        &self,
        blocks: &'a [Arc<Block>],
        trace: Option<&Trace>,
        accepts: impl Fn(&Sale) -> bool,
    ) -> Vec<Neighbour<'a>> {
        let plane = Plane::at(self.home.position);
        let kinds = self.kind.map_or(u8::MAX, |kind| 1 << kind as u8);
        // Non-negative floats have the same order as their bit patterns.
        let entry = |block: usize, index: u32| {
            let node = blocks[block].tree.get(index as usize)?;
            let nearest =
                [0, 1].map(|axis| plane.origin[axis].clamp(node.low[axis], node.high[axis]));
            (node.kinds & kinds != 0
                && node.low[2] < self.days.end
                && node.high[2] >= self.days.start)
                .then(|| Reverse((plane.km(nearest).to_bits(), block, index)))
        };
        let order = |a: &Neighbour<'_>, b: &Neighbour<'_>| {
            a.km.total_cmp(&b.km).then_with(|| a.sale.order().cmp(&b.sale.order()))
        };
        let mut queue: BinaryHeap<_> =
            (0..blocks.len()).filter_map(|block| entry(block, 0)).collect();
        let mut found = Vec::with_capacity(2 * self.count);
        let mut radius = if self.home.is_located() { self.km } else { unlocated::RADIUS_KM };
        while let Some(Reverse((km, block, index))) = queue.pop()
            && km <= radius.to_bits()
        {
            let node = &blocks[block].tree[index as usize];
            if node.second != 0 {
                queue.extend(entry(block, index + 1));
                queue.extend(entry(block, node.second));
                continue;
            }
            for sale in &blocks[block].sales[node.sales.start as usize..node.sales.end as usize] {
                let km = plane.km(sale.point());
                let has_kind = self.kind.is_none_or(|kind| kind == sale.home.kind);
                if km <= radius && has_kind && self.days.contains(&sale.day) && accepts(sale) {
                    found.push(Neighbour { sale, km });
                }
            }
            if found.len() > self.count + self.count / 4 {
                radius = found.select_nth_unstable_by(self.count - 1, order).1.km;
                found.truncate(self.count);
            }
        }
        found.sort_unstable_by(order);
        found.truncate(self.count);
        if let Some(trace) = trace {
            trace.searched(self, found.get(self.count - 1).map_or(radius, |last| last.km));
        }
        found
    }
}
