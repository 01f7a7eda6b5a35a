//! Searches a list that has cold pages for an element, in slices, while other clients may change it: LPOS, LREM and LINSERT.
//!
//! Shape: a page never changes, so the matches in it are remembered. A first walk reads the pages in slices. Its result does not count,
//! because nodes may have moved meanwhile. The search then catches up with the nodes that were paged out after the walk had passed them.
//! A second walk has the result at once, and reads only what is still missing.

use super::slices::{Pause, Slices};
use crate::value::list::{End, List};
use crate::value::{Item, item_of};
use dovetail_base::map::{Map, map};
use dovetail_seam::cold::{ColdResult, Handle};
use dovetail_seam::value_type::Page;

/// A search pauses at most this often to catch up, so that it ends even if other clients keep replacing pages.
const CATCH_UPS_MAX: u32 = 64;

/// The parameters of a search.
#[derive(Clone, Copy, Debug)]
pub struct ListQuery<'a> {
    /// The wanted element.
    pub element: &'a [u8],
    /// Where the search begins.
    pub end: End,
    /// The search ends after this many matches.
    pub matches_max: usize,
    /// The search ends after this many elements.
    pub elements_max: usize,
}

/// An element that was found.
#[derive(Clone, Copy, Debug)]
pub struct ListMatch {
    /// The number of its node.
    pub node: usize,
    /// Its index in the list.
    pub index: usize,
}

/// How many nodes, elements and matches a walk has passed.
#[derive(Clone, Copy, Debug, Default)]
struct Passed {
    nodes: usize,
    elements: usize,
    matches: usize,
}

/// The progress of one search.
#[derive(Debug)]
pub struct ListSearch {
    slices: Slices,
    /// The pages that were read, with the positions of their matches. Each is kept, so that no other page gets its handle.
    searched_pages: Map<Handle, (Page, Vec<usize>)>,
    /// `None` after the first walk.
    passed: Option<Passed>,
    /// How many nodes the first walk has passed in all. 0 until it ends.
    reach: usize,
    /// How often the search has paused to catch up.
    catch_ups: u32,
    /// The first page that the last of those pauses has asked for.
    awaited: Option<Handle>,
}

impl ListSearch {
    /// A search that has not begun.
    #[must_use]
    pub fn new(slices: Slices) -> Self {
        Self {
            slices,
            searched_pages: map(0),
            passed: Some(Passed::default()),
            reach: 0,
            catch_ups: 0,
            awaited: None,
        }
    }

    /// Does a slice of the first walk or of catching up, if the search `may_pause`. Returns `None` if [`Self::matches`] comes next.
    ///
    /// # Errors
    /// When a page cannot be read.
    pub fn advance(
        &mut self,
        list: &List,
        query: &ListQuery<'_>,
        may_pause: bool,
    ) -> ColdResult<Option<Pause>> {
        let first_walk = self.passed.take();
        if !self.slices.begin(may_pause) {
            return Ok(None);
        }
        let Some(mut passed) = first_walk else {
            return self.catch_up(list, query);
        };
        if self.walk(list, query, &mut passed, &mut |_| {})? {
            self.reach = passed.nodes;
            return self.catch_up(list, query);
        }

        self.passed = Some(passed);
        // Most searches end early, so the reads ahead grow with the pages that were of no use.
        let next = (passed.nodes..list.nodes()).take(1 + self.searched_pages.len());
        let next = next.filter_map(|passed| list.node(list.node_from(query.end, passed)).1);
        Ok(Some(self.slices.pause(next)))
    }

    /// Searches the pages of those nodes that were still in memory when the first walk passed them.
    fn catch_up(&mut self, list: &List, query: &ListQuery<'_>) -> ColdResult<Option<Pause>> {
        if self.catch_ups == CATCH_UPS_MAX {
            return Ok(None);
        }

        let missed: Vec<(usize, &Page)> = (0..self.reach.min(list.nodes()))
            .map(|passed| list.node_from(query.end, passed))
            .filter_map(|node| Some((node, list.node(node).1?)))
            .filter(|(_, page)| !self.searched_pages.contains_key(&page.handle()))
            .collect();

        for (done, &(node, page)) in missed.iter().enumerate() {
            // The first read after a pause blocks if it is not under way, so that must be the page that was asked for.
            let may_read = done > 0 || self.awaited == Some(page.handle());
            if may_read
                && self
                    .positions(list, node, item_of(query.element))?
                    .is_some()
            {
                continue;
            }

            self.catch_ups += 1;
            self.awaited = Some(page.handle());
            let next = missed[done..].iter().map(|&(_, page)| page);
            return Ok(Some(self.slices.pause(next)));
        }
        Ok(None)
    }

    /// The matches in the order of the search. All clients wait for the pages that are not searched yet.
    ///
    /// # Errors
    /// When a page cannot be read.
    pub fn matches(&mut self, list: &List, query: &ListQuery<'_>) -> ColdResult<Vec<ListMatch>> {
        let mut found = Vec::new();
        let may_pause = false;
        self.slices.begin(may_pause);
        self.walk(list, query, &mut Passed::default(), &mut |list_match| {
            found.push(list_match)
        })?;
        Ok(found)
    }

    /// Goes on from `passed`, node by node, and calls `found` for each match. Returns false if the
    /// slice ends before the search.
    fn walk(
        &mut self,
        list: &List,
        query: &ListQuery<'_>,
        passed: &mut Passed,
        found: &mut dyn FnMut(ListMatch),
    ) -> ColdResult<bool> {
        while passed.nodes < list.nodes()
            && passed.elements < query.elements_max
            && passed.matches < query.matches_max
        {
            let node = list.node_from(query.end, passed.nodes);
            let Some(mut positions) = self.positions(list, node, item_of(query.element))? else {
                return Ok(false);
            };

            // Turn the positions in the node into distances from the end at which the search began.
            let (len, _) = list.node(node);
            if query.end == End::Tail {
                positions = positions
                    .iter()
                    .rev()
                    .map(|position| len - 1 - position)
                    .collect();
            }
            let distances = positions.iter().map(|position| passed.elements + position);
            let distances = distances.filter(|distance| *distance < query.elements_max);
            for distance in distances.take(query.matches_max - passed.matches) {
                let index = match query.end {
                    End::Head => distance,
                    // In the first walk, the list may have become shorter.
                    End::Tail => list.len().saturating_sub(1 + distance),
                };
                found(ListMatch { node, index });
            }

            passed.nodes += 1;
            passed.elements += len;
            passed.matches += positions.len();
        }
        Ok(true)
    }

    /// The positions of `wanted` in one node; `None` if the slice ends before it.
    fn positions(
        &mut self,
        list: &List,
        node: usize,
        wanted: Item<'_>,
    ) -> ColdResult<Option<Vec<usize>>> {
        /// Comparing an element in memory takes as long as reading this many bytes.
        const ELEMENT_BYTES: usize = 8;
        let (mut positions, mut next) = (Vec::new(), 0);
        let mut compare = |item: Item<'_>| {
            if item == wanted {
                positions.push(next);
            }
            next += 1;
        };

        let (len, page) = list.node(node);
        let Some(page) = page else {
            if !self.slices.spend(len * ELEMENT_BYTES) {
                return Ok(None);
            }
            list.visit_node(node, &mut compare);
            return Ok(Some(positions));
        };

        if let Some((_, cached)) = self.searched_pages.get(&page.handle()) {
            return Ok(Some(cached.clone()));
        }
        let Some(bytes) = self.slices.read(page)? else {
            return Ok(None);
        };
        list.piece(node)
            .visit(&bytes, &mut |element| compare(element.name));
        self.searched_pages
            .insert(page.handle(), (page.clone(), positions.clone()));
        Ok(Some(positions))
    }
}
