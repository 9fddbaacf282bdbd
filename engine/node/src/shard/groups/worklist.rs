//! A list of replicas that has each at most once.

/// Numbers of replicas, in the order in which they were added.
#[derive(Default)]
pub(super) struct Worklist {
    numbers: Vec<usize>,
    is_listed: Vec<bool>,
}

impl Worklist {
    #[inline]
    pub(super) fn has(&self, number: usize) -> bool {
        self.is_listed.get(number) == Some(&true)
    }

    /// Adds a replica that it does not have.
    pub(super) fn push(&mut self, number: usize) {
        if number >= self.is_listed.len() {
            self.is_listed.resize(number + 1, false);
        }
        self.is_listed[number] = true;
        self.numbers.push(number);
    }

    pub(super) fn remove(&mut self, number: usize) {
        self.numbers.retain(|other| *other != number);
        self.release(number);
    }

    /// Puts a replica behind the others, if it has it.
    pub(super) fn move_to_end(&mut self, number: usize) {
        if let Some(place) = self.numbers.iter().position(|other| *other == number) {
            self.numbers[place..].rotate_left(1);
        }
    }

    /// Takes all out for a walk. Each counts as listed until the walk [releases](Self::release) it.
    pub(super) fn take(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.numbers)
    }

    pub(super) fn release(&mut self, number: usize) {
        if let Some(is_listed) = self.is_listed.get_mut(number) {
            *is_listed = false;
        }
    }

    /// Takes back the memory of a walk.
    pub(super) fn reuse(&mut self, mut walked: Vec<usize>) {
        if self.numbers.is_empty() {
            walked.clear();
            self.numbers = walked;
        }
    }
}

impl std::ops::Deref for Worklist {
    type Target = [usize];

    fn deref(&self) -> &[usize] {
        &self.numbers
    }
}
