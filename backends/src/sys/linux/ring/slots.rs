//! A table for the memory of requests, which a completion finds again by its index.

/// Values under small indexes, which are reused.
pub(super) struct Slots<T> {
    values: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Slots<T> {
    pub(super) const fn new() -> Self {
        Self {
            values: Vec::new(),
            free: Vec::new(),
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.free.len() == self.values.len()
    }

    /// The index that the next value gets.
    #[inline]
    pub(super) fn next_index(&self) -> u32 {
        let end = u32::try_from(self.values.len()).unwrap_or(u32::MAX);
        self.free.last().copied().unwrap_or(end)
    }

    /// Adds a value, and returns its index.
    pub(super) fn insert(&mut self, value: T) -> u32 {
        let at = self.next_index();
        assert!(at < u32::MAX, "requests are counted with 32 bits");
        match self.free.pop() {
            Some(_) => self.values[at as usize] = Some(value),
            None => self.values.push(Some(value)),
        }
        at
    }

    pub(super) fn get_mut(&mut self, at: u32) -> &mut T {
        let value = self.values[at as usize].as_mut();
        value.expect("nothing follows the last completion of a request")
    }

    pub(super) fn remove(&mut self, at: u32) -> T {
        let value = self.values[at as usize].take();
        self.free.push(at);
        value.expect("nothing follows the last completion of a request")
    }

    /// All values with their indexes.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        (0..)
            .zip(&self.values)
            .filter_map(|(at, value)| Some((at, value.as_ref()?)))
    }
}
