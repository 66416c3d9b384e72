//! Which rows and files must exist.
//!
//! Uploads are numbered in the order of their acknowledgement; unacknowledged ones may or may not
//! exist. The test does not know the exact moment of a backup or a restore, so the model keeps
//! every state that a correct cluster could be in, until the application shows which one it is.

use std::{
    collections::BTreeSet,
    fmt,
    ops::{Range, RangeInclusive},
};

/// An index into [`Data`].
pub(super) type Volume = usize;
pub(super) const DATABASE: Volume = 0;
pub(super) const UPLOADS: Volume = 1;
pub(super) const BOTH: [Volume; 2] = [DATABASE, UPLOADS];

/// The step before the first, in which both volumes are empty.
pub(super) const EMPTY: RangeInclusive<usize> = 0..=0;

/// The uploads that have a row, and those that have a file.
pub(super) type Data = [Uploads; 2];

/// A set of upload numbers, as ascending ranges.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Uploads(Vec<(usize, usize)>);

/// Volumes that return together to an earlier state.
pub(super) struct Rewind {
    pub(super) volumes: Vec<Volume>,
    pub(super) source: Source,
}

pub(super) enum Source {
    /// One moment of some steps.
    Steps(RangeInclusive<usize>),
    /// One of the states that an entry of the trash can hold.
    Trash(BTreeSet<Data>),
}

/// The data at the end of a step that may have overwritten volumes.
pub(super) struct Outcome {
    /// The states that the data could be in if nothing had been overwritten.
    pub(super) untouched: BTreeSet<Data>,
    /// What the application shows, if it runs.
    pub(super) live: Option<Data>,
}

impl Outcome {
    pub(super) fn has_changed(&self) -> bool {
        self.live.as_ref().is_some_and(|live| !self.untouched.contains(live))
    }

    /// The states that the trash may hold: the data at a moment of `switch`, provided that every
    /// later upload to `volumes` is live.
    pub(super) fn displaced(
        &self,
        volumes: &[Volume],
        switch: &RangeInclusive<usize>,
    ) -> BTreeSet<Data> {
        let mut states = BTreeSet::new();
        for data in &self.untouched {
            for first in switch.clone() {
                let has_rest = |live: &Data| {
                    volumes
                        .iter()
                        .all(|&volume| live[volume].since(first) == data[volume].since(first))
                };
                if self.live.as_ref().is_none_or(has_rest) {
                    states.insert(data.each_ref().map(|uploads| uploads.below(first)));
                }
            }
        }
        states
    }
}

pub(super) struct Model {
    /// The states that the data can be in now.
    possible: BTreeSet<Data>,
    /// For each step, the states that a backup could have captured during it.
    history: Vec<BTreeSet<Data>>,
    /// The uploads that were acknowledged during the current step.
    recent: Range<usize>,
}

impl Model {
    pub(super) fn new() -> Self {
        let possible = BTreeSet::from([Data::default()]);
        Self { history: vec![possible.clone()], possible, recent: 0..0 }
    }

    /// Records a step, after which `acknowledged` uploads have been acknowledged in total.
    pub(super) fn advance(&mut self, acknowledged: usize) {
        self.recent = self.recent.end..acknowledged;
        let add = |data: &Data| data.clone().map(|uploads| uploads.with(self.recent.clone()));
        self.possible = self.possible.iter().map(add).collect();
        self.history.push(self.moments());
    }

    /// Call this between [`Self::advance`] and [`Self::rewind`].
    pub(super) fn outcome(&self, live: Option<Data>) -> Outcome {
        Outcome { untouched: self.possible.clone(), live }
    }

    /// Applies the restores of the current step. The first upload to reach the restored data is one
    /// of `switch`. With `may_be_undone`, it is also correct if none of them took effect.
    pub(super) fn rewind(
        &mut self,
        rewinds: &[Rewind],
        switch: &RangeInclusive<usize>,
        may_be_undone: bool,
    ) {
        let mut possible = if may_be_undone { self.possible.clone() } else { BTreeSet::new() };
        for first in switch.clone() {
            let apply = |states, rewind| self.rewound(&states, rewind, first);
            possible.extend(rewinds.iter().fold(self.possible.clone(), apply));
        }
        self.possible = possible;
    }

    /// Ends the step with what the application shows, if it runs.
    pub(super) fn observe(&mut self, found: Option<Data>) {
        if let Some(found) = found {
            assert!(
                self.possible.contains(&found),
                "wrong data: the [rows, files] are {found:?}, expected one of {} states from {:?} to {:?}",
                self.possible.len(),
                self.possible.first().unwrap(),
                self.possible.last().unwrap(),
            );
            self.possible = BTreeSet::from([found]);
        }
        let moments = self.moments();
        self.history.last_mut().unwrap().extend(moments);
    }

    /// Whether the application had this data at one moment of some steps.
    pub(super) fn had(&self, data: &Data, steps: RangeInclusive<usize>) -> bool {
        self.history[steps].iter().any(|moments| moments.contains(data))
    }

    fn rewound(&self, states: &BTreeSet<Data>, rewind: &Rewind, first: usize) -> BTreeSet<Data> {
        let mut results = BTreeSet::new();
        let sources = match &rewind.source {
            Source::Steps(steps) => &self.history[steps.clone()],
            Source::Trash(held) => std::slice::from_ref(held),
        };
        for saved in sources.iter().flatten() {
            for mut data in states.iter().cloned() {
                for &volume in &rewind.volumes {
                    data[volume] = saved[volume].below(first).with(first..self.recent.end);
                }
                results.insert(data);
            }
        }
        results
    }

    /// The states on the way to the possible ones. An upload writes its file before its row.
    fn moments(&self) -> BTreeSet<Data> {
        let mut moments = self.possible.clone();
        for [rows, files] in &self.possible {
            for next in self.recent.clone() {
                moments.extend([next, next + 1].map(|end| [rows.below(next), files.below(end)]));
            }
        }
        moments
    }
}

impl Uploads {
    /// Appends numbers that are not below any in the set. A repeated number stays visible.
    pub(super) fn with(mut self, numbers: Range<usize>) -> Self {
        match self.0.last_mut() {
            _ if numbers.is_empty() => {}
            Some((_, end)) if *end == numbers.start => *end = numbers.end,
            _ => self.0.push((numbers.start, numbers.end)),
        }
        self
    }

    fn since(&self, first: usize) -> Self {
        self.0.iter().fold(Self::default(), |kept, &(start, end)| kept.with(start.max(first)..end))
    }

    fn below(&self, limit: usize) -> Self {
        self.0.iter().fold(Self::default(), |kept, &(start, end)| kept.with(start..end.min(limit)))
    }
}

impl fmt::Debug for Uploads {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.iter().map(|&(start, end)| start..end)).finish()
    }
}

#[tier::core]
fn a_restore_is_whole_or_undone() {
    let data = |rows, files| [rows, files].map(|end| Uploads::default().with(0..end).with(9..10));
    for may_be_undone in [false, true] {
        let mut model = Model::new();
        for acknowledged in [2, 5, 10] {
            model.advance(acknowledged);
        }
        model.rewind(
            &[Rewind { volumes: BOTH.into(), source: Source::Steps(2..=2) }],
            &(5..=9),
            may_be_undone,
        );
        let allows = |rows, files| model.possible.contains(&data(rows, files));
        assert!(allows(2, 2) && allows(3, 4) && allows(5, 5));
        assert!(!allows(1, 1), "older than the backup");
        assert!(!allows(4, 3) && !allows(2, 4), "not one moment");
        assert!(!allows(3, 9), "only one volume");

        model.observe(Some(data(2, 2)));
        model.advance(10);
        model.rewind(
            &[Rewind { volumes: BOTH.into(), source: Source::Steps(EMPTY) }],
            &(10..=10),
            may_be_undone,
        );
        assert_eq!(model.possible.contains(&data(2, 2)), may_be_undone);
    }
}

#[tier::core]
fn the_trash_must_hold_every_upload_that_is_not_live() {
    let data = |end| BOTH.map(|_| Uploads::default().with(0..end));
    let mut model = Model::new();
    model.advance(10);
    assert!(!model.outcome(Some(data(10))).has_changed());
    let outcome = model.outcome(Some(data(2).map(|uploads| uploads.with(7..10))));
    assert!(outcome.has_changed());
    assert_eq!(outcome.displaced(&BOTH, &(5..=8)), BTreeSet::from([data(7), data(8)]));
}
