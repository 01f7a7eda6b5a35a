//! The published name, the colour and the marker of each policy and server, which are the same in every figure.
//!
//! The variants of a policy or of a peer share its colour and marker, and differ in their dashes.

use dovetail_seam::eviction::Scope;
use xxhash_rust::xxh3::xxh3_64;

use super::canvas::{Canvas, Colour, INK, PALETTE, Point, SOFT};
use super::chart::Series;
use super::marker::Fill::{Dot, Hollow, Solid};
use super::marker::Shape::{
    Bowtie, Circle, Cross, Diamond, Down, Hourglass, Left, Plus, Right, Square, Star, Up,
};
use super::marker::{Fill, Marker, Shape};
use crate::parameters::Scenario;
use crate::plugins;
use crate::server::variants::SERVER;

const BLUE: Colour = PALETTE[0];
const ORANGE: Colour = PALETTE[1];
const GREEN: Colour = PALETTE[2];
const PINK: Colour = PALETTE[3];
const BROWN: Colour = PALETTE[4];
const SLATE: Colour = PALETTE[5];
const VIOLET: Colour = PALETTE[6];
const GREY: Colour = PALETTE[7];
const AMBER: Colour = PALETTE[8];
const SKY: Colour = PALETTE[9];
const CRIMSON: Colour = PALETTE[10];
const LIME: Colour = PALETTE[11];

/// The columns whose values are eviction policies.
pub(super) const POLICY_COLUMNS: [&str; 2] = ["policy", "maxmemory-policy"];

/// An identifier, its published name, and its look.
type Entry = (&'static str, &'static str, Look);

/// No two policies share a marker. Those that papers compare most often do not share a colour either.
#[rustfmt::skip]
const POLICIES: &[Entry] = &[
    ("exact-lru", "LRU", Look::new(BLUE, Circle, Solid)),
    ("lru", "Sampled LRU (Redis)", Look::new(SKY, Circle, Hollow)),
    ("exact-lfu", "LFU", Look::new(BROWN, Square, Solid)),
    ("lfu", "Sampled LFU (Redis)", Look::new(BROWN, Square, Hollow)),
    ("lrm", "Sampled LRM (Redis)", Look::new(SLATE, Left, Hollow)),
    ("random", "Random", Look::new(SLATE, Cross, Solid)),
    ("ttl", "Shortest TTL", Look::new(CRIMSON, Hourglass, Hollow)),
    ("noeviction", "No eviction", Look::new(GREY, Bowtie, Hollow)),
    ("fifo", "FIFO", Look::new(GREY, Plus, Solid)),
    ("belady", "Belady", Look::new(INK, Star, Solid)),
    ("sieve", "SIEVE", Look::new(GREEN, Up, Solid)),
    ("clock", "CLOCK", Look::new(GREEN, Up, Hollow)),
    ("s3fifo", "S3-FIFO", Look::new(ORANGE, Diamond, Solid)),
    ("wtinylfu", "W-TinyLFU", Look::new(VIOLET, Down, Solid)),
    ("tinylfu", "TinyLFU", Look::new(VIOLET, Down, Hollow)),
    ("arc", "ARC", Look::new(PINK, Right, Solid)),
    ("lirs", "LIRS", Look::new(LIME, Left, Solid)),
    ("2q", "2Q", Look::new(AMBER, Diamond, Hollow)),
    ("slru", "SLRU", Look::new(BLUE, Right, Hollow)),
    ("lhd", "LHD", Look::new(CRIMSON, Hourglass, Solid)),
    ("gdsf", "GDSF", Look::new(AMBER, Bowtie, Solid)),
    ("hyperbolic", "Hyperbolic", Look::new(PINK, Star, Hollow)),
];

pub(crate) const DOVETAIL: Look = Look::new(BLUE, Circle, Solid);

/// The peers have dashes, because their lines often lie on top of Dovetail's.
#[rustfmt::skip]
const SERVERS: [Entry; 3] = [
    ("dovetail", "Dovetail", DOVETAIL),
    ("redis", "Redis", Look::new(ORANGE, Square, Hollow).with_dashes(1)),
    ("valkey", "Valkey", Look::new(VIOLET, Up, Solid).with_dashes(2)),
];

/// The shapes for lines that have no look of their own. They are large enough to hold a dot.
const PLAIN_SHAPES: [Shape; 7] = [Circle, Square, Diamond, Down, Up, Right, Left];

/// The lengths of the dashes and gaps of a line, in pixels. The first line is solid.
const DASHES: [&[f64]; 6] = [
    &[],
    &[5.0, 2.5],
    &[7.0, 2.0, 1.5, 2.0],
    &[12.0, 3.0],
    &[6.0, 2.0, 1.5, 2.0, 1.5, 2.0],
    &[3.0, 5.0],
];
/// The length of a dot, and of the gap after it.
const DOT: f64 = 1.3;
const DOT_GAP: f64 = 3.0;

/// The index of a line that only guides the eye: it is grey and dotted, and has no marker.
pub(crate) const GUIDE: usize = usize::MAX;

/// How a system is drawn.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Look {
    pub(crate) colour: Colour,
    pub(super) marker: Option<Marker>,
    /// An index into `DASHES`. In a dotted line, it widens the gaps.
    dashes: usize,
    is_dotted: bool,
}

impl Look {
    const fn new(colour: Colour, shape: Shape, fill: Fill) -> Self {
        Self {
            colour,
            marker: Some(Marker(shape, fill)),
            dashes: 0,
            is_dotted: false,
        }
    }

    /// One of a sequence of looks that all differ in greyscale, for lines that have none of their own.
    fn numbered(number: usize) -> Self {
        const FILLS: [Fill; 3] = [Solid, Hollow, Dot];
        let shapes = PLAIN_SHAPES.len();
        let (shape, lap) = (number % shapes, number / shapes);
        let fill = FILLS[(shape % 2 + lap) % FILLS.len()];
        let look = Self::new(PALETTE[number % PALETTE.len()], PLAIN_SHAPES[shape], fill);
        look.with_dashes(shape % 4 + lap / FILLS.len())
    }

    pub(crate) const fn with_dashes(self, index: usize) -> Self {
        Self {
            dashes: index % DASHES.len(),
            ..self
        }
    }

    pub(crate) fn dotted(self) -> Self {
        Self {
            is_dotted: true,
            ..self
        }
    }

    fn is_alike_in_grey(self, other: Self) -> bool {
        self.marker == other.marker && self.dashes == other.dashes
    }

    pub(crate) fn draw_line(self, canvas: &Canvas<'_>, points: &[Point], width: f64) {
        let dots = [DOT, DOT_GAP * (1.0 + self.dashes as f64 / 2.0)];
        let pattern = if self.is_dotted {
            &dots
        } else {
            DASHES[self.dashes]
        };
        canvas.dashes(points, self.colour, width, pattern);
    }

    pub(crate) fn draw_marker(self, canvas: &Canvas<'_>, centre: Point) {
        if let Some(marker) = self.marker {
            marker.draw(canvas, centre, self.colour);
        }
    }
}

/// What a line or a bar shows, as far as that decides its look.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subject {
    pub(crate) server: String,
    policy: String,
    /// The other settings.
    variant: Scenario,
}

impl Subject {
    pub(crate) fn of(columns: &Scenario) -> Self {
        let policy = POLICY_COLUMNS
            .iter()
            .find_map(|column| columns.given(column));
        Self {
            server: columns.given(SERVER).unwrap_or_default().to_owned(),
            policy: policy.unwrap_or_default().to_owned(),
            variant: columns.only(|column| column != SERVER && !POLICY_COLUMNS.contains(&column)),
        }
    }

    pub(crate) fn policy(policy: &str) -> Self {
        Self {
            policy: policy.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn policy_look(&self) -> Option<Look> {
        let (_, (_, _, look)) = policy_named(&self.policy)?;

        // Each server has its own dashes, with all keys and with volatile ones. Parameters move on from there.
        let mut dashes = self.server_look().map_or(0, |look| look.dashes);
        if is_volatile(&self.policy) {
            dashes += SERVERS.len();
        }
        if !self.variant.is_empty() {
            let hash = xxh3_64(self.variant.to_string().as_bytes()).to_le_bytes()[0];
            dashes += 1 + usize::from(hash) % (DASHES.len() - 1);
        }
        Some(look.with_dashes(dashes))
    }

    pub(crate) fn server_look(&self) -> Option<Look> {
        product_of(&self.server).map(|((_, _, look), _)| look)
    }
}

/// All policies. Those of plugins keep their identifiers as names, and only their markers have a dot.
fn policies() -> impl Iterator<Item = Entry> {
    let registered = plugins::backends().eviction_policies().iter();
    let added = registered.filter(|row| POLICIES.iter().all(|entry| entry.0 != row.name));
    let of_plugins = added.enumerate().map(|(number, row)| {
        let colours = [CRIMSON, SLATE, AMBER, LIME, PINK];
        let shape = PLAIN_SHAPES[number % PLAIN_SHAPES.len()];
        let look = Look::new(colours[number % colours.len()], shape, Dot);
        (row.name, row.name, look)
    });
    POLICIES.iter().copied().chain(of_plugins)
}

/// The scope and the entry for a value of `maxmemory-policy`, in which the scope may be left out.
fn policy_named(name: &str) -> Option<(Option<Scope>, Entry)> {
    let scope = [Scope::AllKeys, Scope::Volatile]
        .into_iter()
        .find(|scope| name.starts_with(scope.prefix()));
    let bare = name.trim_prefix(scope.map_or("", |scope| scope.prefix()));
    Some((scope, policies().find(|entry| entry.0 == bare)?))
}

pub(super) fn is_volatile(policy: &str) -> bool {
    policy.starts_with(Scope::Volatile.prefix())
}

/// The entry and the version of a server such as `redis-8.8.0`.
fn product_of(server: &str) -> Option<(Entry, &str)> {
    let (product, version) = server.split_once('-').unwrap_or((server, ""));
    Some((
        SERVERS.into_iter().find(|entry| entry.0 == product)?,
        version,
    ))
}

/// The looks of the lines of a chart. No two are alike in greyscale.
pub(super) fn of_lines(lines: &[Series]) -> Vec<Look> {
    // If all lines have the same policy, or several show Dovetail, their settings are the subject, so each gets a colour.
    let has_several_policies = lines
        .iter()
        .any(|line| line.colour != GUIDE && line.subject.policy != lines[0].subject.policy);
    let wishes = Vec::from_iter(lines.iter().enumerate().map(|(position, line)| {
        let of_policy = line.subject.policy_look();
        let of_server = line.subject.server_look();
        let is_further_backend = of_server == Some(DOVETAIL)
            && lines[..position]
                .iter()
                .any(|other| other.subject.server == line.subject.server);
        let of_policy = of_policy.filter(|_| has_several_policies || position == 0);
        of_policy.or(of_server.filter(|_| !is_further_backend))
    }));

    // A dotted line continues the solid one with the same index.
    let continued = |position: usize| {
        let is_its_start =
            |other: &Series| other.colour == lines[position].colour && !other.is_dotted;
        lines
            .iter()
            .position(is_its_start)
            .filter(|_| lines[position].is_dotted)
    };

    // Plain policies choose first, then their variants and the servers, and then all others.
    let mut order =
        Vec::from_iter((0..lines.len()).filter(|&position| continued(position).is_none()));
    order.sort_by_key(|&position| wishes[position].map_or(usize::MAX, |look| look.dashes));

    let mut looks = vec![DOVETAIL; lines.len()];
    let mut taken = Vec::new();
    for position in order {
        looks[position] = free_look(wishes[position], lines[position].colour, &taken);
        taken.push(looks[position]);
    }
    for position in (0..lines.len()).filter(|&position| lines[position].is_dotted) {
        looks[position] = looks[continued(position).unwrap_or(position)].dotted();
    }
    looks
}

/// The look nearest to `wish` that differs from all that are `taken`. Without a wish, the search begins at `index`.
fn free_look(wish: Option<Look>, index: usize, taken: &[Look]) -> Look {
    if index == GUIDE {
        return Look {
            colour: SOFT,
            marker: None,
            ..DOVETAIL.dotted()
        };
    }

    let is_free = |look: &Look| !taken.iter().any(|other| other.is_alike_in_grey(*look));
    let count = 3 * PLAIN_SHAPES.len() * DASHES.len();
    let numbered = (index..index + count).map(Look::numbered);
    let found = if let Some(wish) = wish {
        let redashed = (0..DASHES.len()).map(|step| wish.with_dashes(wish.dashes + step));
        let recoloured = numbered.map(|look| Look {
            colour: wish.colour,
            ..look
        });
        redashed.chain(recoloured).find(is_free)
    } else {
        let shares_nothing = |look: &Look| {
            let is_similar =
                |other: &Look| other.colour == look.colour || other.marker == look.marker;
            !taken.iter().any(is_similar)
        };
        let unlike = numbered.clone().filter(shares_nothing);
        unlike.chain(numbered).find(is_free)
    };
    found.unwrap_or(Look::numbered(index))
}

/// The published name of a policy, such as "S3-FIFO". The scope `allkeys` is named only if `names_scope` is set.
pub(crate) fn policy_label(policy: &str, names_scope: bool) -> String {
    match policy_named(policy) {
        Some((Some(scope), (_, published, _))) if names_scope || scope == Scope::Volatile => {
            format!("{published}, {}", scope.prefix().trim_suffix('-'))
        }
        Some((_, (_, published, _))) => published.to_owned(),
        None => policy.to_owned(),
    }
}

/// Translates each word of the texts that is the identifier of a policy into its published name.
pub(crate) fn with_policy_names(texts: &[&str]) -> Vec<String> {
    let names_scope = texts
        .iter()
        .flat_map(|text| text.split(' '))
        .any(is_volatile);
    let published = |word: &str| {
        let bare = word.trim_suffix(',');
        policy_label(bare, names_scope) + &word[bare.len()..]
    };
    let text = |text: &&str| Vec::from_iter(text.split(' ').map(published)).join(" ");
    texts.iter().map(text).collect()
}

/// "Redis 8.8" for `redis-8.8.0`.
pub(crate) fn server_label(server: &str) -> String {
    match product_of(server) {
        Some(((_, published, _), "")) => published.to_owned(),
        Some(((_, published, _), version)) if version.contains('.') => {
            let short = version
                .strip_suffix(".0")
                .filter(|short| short.contains('.'));
            format!("{published} {}", short.unwrap_or(version))
        }
        _ if server == "null" => "null responder".to_owned(),
        _ => server.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::miss_ratio::reference::REFERENCES;
    use crate::record::distinct;

    /// Lines with these columns.
    fn lines(columns: &[&str]) -> Vec<Series> {
        let line = |(colour, text): (usize, &&str)| Series {
            subject: Subject::of(&crate::parameters::scenario(text)),
            ..Series::new("", colour, Vec::new())
        };
        columns.iter().enumerate().map(line).collect()
    }

    fn looks(columns: &[&str]) -> Vec<Look> {
        of_lines(&lines(columns))
    }

    #[test]
    fn each_built_in_policy_has_a_name_and_a_marker_of_its_own() {
        let served = dovetail_backends::eviction::POLICIES.iter();
        let mut expected = Vec::from_iter(served.map(|row| row.name));
        expected.extend(REFERENCES.map(|row| row.0));
        expected.push("noeviction");
        expected.sort_unstable();
        let mut listed = Vec::from_iter(POLICIES.iter().map(|entry| entry.0));
        listed.sort_unstable();
        assert_eq!(listed, expected);

        let names = distinct(POLICIES.iter().map(|entry| entry.1));
        let markers = distinct(POLICIES.iter().map(|entry| entry.2.marker));
        assert_eq!([names.len(), markers.len()], [POLICIES.len(); 2]);
    }

    #[test]
    fn policies_and_servers_keep_their_looks_in_any_company() {
        for (identifier, _, look) in POLICIES {
            let plain = format!("policy={identifier}");
            let variant = format!("{plain} x=1");
            let all = looks(&["server=other", &variant, "server=else", &plain]);
            assert_eq!(all[3], *look);
            assert_eq!((all[1].colour, all[1].marker), (look.colour, look.marker));
            assert_eq!(all[1], looks(&[&variant])[0]);
            assert_eq!(
                looks(&[&format!("maxmemory-policy=allkeys-{identifier}")]),
                [*look]
            );
        }

        let all = looks(&[
            "server=old",
            "server=valkey-9.1.0",
            "server=dovetail poller=poll",
            "server=redis-8.8.0",
        ]);
        assert_eq!(all[1..], [2, 0, 1].map(|server| SERVERS[server].2));
        assert_eq!(distinct(all.iter().map(|look| look.colour)).len(), 4);
    }

    #[test]
    fn no_two_lines_are_alike_in_greyscale() {
        let mut names = Vec::from_iter(POLICIES.iter().map(|entry| format!("policy={}", entry.0)));
        for number in 0..20 {
            names.push(format!("policy=2q kin={number}"));
            names.push(format!("server=other{number}"));
            names.push(format!("server=redis-{number}.0 policy=volatile-lru"));
            names.push(format!("server=dovetail hz={number}"));
        }
        let all = looks(&Vec::from_iter(names.iter().map(String::as_str)));
        let in_grey = distinct(all.iter().map(|look| (look.marker, look.dashes)));
        assert_eq!(in_grey.len(), names.len());
    }

    #[test]
    fn dotted_line_has_the_look_of_the_line_that_it_continues() {
        let mut all = lines(&["hz=1", "hz=2"]);
        all.push(Series {
            is_dotted: true,
            ..all[1].clone()
        });
        let all = of_lines(&all);
        assert_eq!(all[2], all[1].dotted());
    }

    #[test]
    fn labels_have_the_published_names() {
        let texts = with_policy_names(&[
            "exact-lru or lru, 2 x",
            "allkeys-s3fifo (INVALID)",
            "str16-ttl",
        ]);
        assert_eq!(
            texts,
            [
                "LRU or Sampled LRU (Redis), 2 x",
                "S3-FIFO (INVALID)",
                "str16-ttl"
            ]
        );
        let both = with_policy_names(&["allkeys-sieve", "volatile-sieve"]);
        assert_eq!(both, ["SIEVE, allkeys", "SIEVE, volatile"]);

        let servers = [
            "valkey-9.1.0",
            "redis-7.0.15",
            "dovetail",
            "redis-fork",
            "redistributed",
        ]
        .map(server_label);
        assert_eq!(
            servers,
            [
                "Valkey 9.1",
                "Redis 7.0.15",
                "Dovetail",
                "redis-fork",
                "redistributed"
            ]
        );
    }
}
