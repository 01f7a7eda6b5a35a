//! The arguments of GEOSEARCH, GEOSEARCHSTORE and the GEORADIUS commands.

use super::geometry::{Point, Shape};
use super::{Unit, point_at};
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_context::options::is;
use dovetail_context::{CmdError, Options};
use dovetail_dataset::value::zset::ZsetRef;
use dovetail_resp::Args;

/// Identifies the GEO search command whose arguments are parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// GEOSEARCH
    Search,
    /// GEOSEARCHSTORE
    SearchStore,
    /// GEORADIUS
    Radius,
    /// GEORADIUS_RO
    RadiusReadOnly,
    /// GEORADIUSBYMEMBER
    RadiusByMember,
    /// GEORADIUSBYMEMBER_RO
    RadiusByMemberReadOnly,
}

impl Form {
    /// The index of the word that names the key to search.
    pub(super) const fn source(self) -> usize {
        match self {
            Self::SearchStore => 2,
            _ => 1,
        }
    }

    const fn is_search(self) -> bool {
        matches!(self, Self::Search | Self::SearchStore)
    }

    const fn has_store(self) -> bool {
        matches!(self, Self::Radius | Self::RadiusByMember)
    }
}

/// The order of the search results, by distance from the center.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// ASC
    NearestFirst,
    /// DESC
    FarthestFirst,
}

/// The option COUNT: the maximum number of search results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limit {
    pub(super) count: usize,
    /// ANY: return the first members that are found, not the nearest ones.
    pub(super) is_any: bool,
}

/// The options WITHDIST, WITHHASH and WITHCOORD, which add details to each member in the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Details {
    pub(super) distance: bool,
    pub(super) hash: bool,
    pub(super) position: bool,
}

/// The destination key of a search that stores its results instead of returning them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub(super) key: &'a [u8],
    /// STOREDIST: the stored scores are distances, not positions.
    pub(super) has_distances: bool,
}

/// The complete and valid arguments of a search.
#[derive(Clone, Debug)]
pub(super) struct AreaQuery<'a> {
    /// The area to search. `None` if its center is given as a member, and the key does not exist.
    pub(super) shape: Option<Shape>,
    /// The unit of the distances.
    pub(super) unit: Unit,
    pub(super) order: Option<Order>,
    pub(super) limit: Option<Limit>,
    pub(super) details: Details,
    pub(super) target: Option<Target<'a>>,
}

impl<'a> AreaQuery<'a> {
    /// Reads the arguments. `zset` is the sorted set to search. It is needed here because Redis looks up the member
    /// of FROMMEMBER before it parses the words that follow.
    pub(super) fn read(
        args: &Args<'a>,
        form: Form,
        zset: Option<ZsetRef<'_>>,
    ) -> Result<Self, CmdError> {
        let mut reader = Reader::new(args, form, zset);
        match form {
            Form::Search | Form::SearchStore => {}
            Form::Radius | Form::RadiusReadOnly => {
                reader.read_place()?;
                reader.read_circle()?;
            }
            Form::RadiusByMember | Form::RadiusByMemberReadOnly => {
                reader.read_member()?;
                match zset {
                    Some(_) => reader.read_circle()?,
                    None => reader.skip_circle()?,
                }
            }
        }
        while let Some(word) = reader.options.next() {
            if !reader.read_option(word)? && !reader.read_area(word)? {
                return Err(CmdError::Syntax);
            }
        }
        reader.finish(args)
    }
}

/// The center of the area.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Origin {
    Place(Point),
    /// The position of the member that is the center; `None` if the key does not exist.
    Member(Option<Point>),
}

/// The shape and size of a search area (BYRADIUS, BYBOX or BYPOLYGON). Lengths are in meters.
#[derive(Clone, Debug)]
enum Outline {
    Circle(f64),
    Rectangle(f64, f64),
    Polygon(Vec<Point>),
}

/// The arguments that the parser has read so far.
struct Reader<'a, 'z> {
    options: Options<'a>,
    form: Form,
    zset: Option<ZsetRef<'z>>,
    origin: Option<Origin>,
    outline: Option<Outline>,
    unit: Unit,
    order: Option<Order>,
    count: Option<usize>,
    is_any: bool,
    details: Details,
    target: Option<Target<'a>>,
}

impl<'a, 'z> Reader<'a, 'z> {
    fn new(args: &Args<'a>, form: Form, zset: Option<ZsetRef<'z>>) -> Self {
        Self {
            options: Options::from(args, form.source() + 1),
            form,
            zset,
            origin: None,
            outline: None,
            unit: Unit::METERS,
            order: None,
            count: None,
            is_any: false,
            details: Details::default(),
            target: (form == Form::SearchStore).then(|| Target {
                key: args.get(1),
                has_distances: false,
            }),
        }
    }

    /// Reads an option that is not about the area. Returns false if `word` is not such an option.
    fn read_option(&mut self, word: &[u8]) -> Result<bool, CmdError> {
        let has_value = self.options.left() > 0;
        match word {
            _ if is(word, "withdist") => self.details.distance = true,
            _ if is(word, "withhash") => self.details.hash = true,
            _ if is(word, "withcoord") => self.details.position = true,
            _ if is(word, "any") => self.is_any = true,
            _ if is(word, "asc") => self.order = Some(Order::NearestFirst),
            _ if is(word, "desc") => self.order = Some(Order::FarthestFirst),
            _ if is(word, "count") && has_value => {
                let count = self.options.integer()?;
                let count = usize::try_from(count).ok().filter(|count| *count > 0);
                self.count = Some(count.ok_or(CmdError::fixed("ERR COUNT must be > 0"))?);
            }
            _ if is(word, "store") && self.form.has_store() && has_value => {
                self.store_at_next(false)?;
            }
            _ if is(word, "storedist") && self.form.has_store() && has_value => {
                self.store_at_next(true)?;
            }
            _ if is(word, "storedist") && self.form == Form::SearchStore => {
                self.target = self.target.map(|target| Target {
                    has_distances: true,
                    ..target
                });
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn store_at_next(&mut self, has_distances: bool) -> Result<(), CmdError> {
        let key = self.options.value()?;
        self.target = Some(Target { key, has_distances });
        Ok(())
    }

    /// Reads an option about the area. Returns false if `word` is not such an option, or contradicts an earlier one.
    fn read_area(&mut self, word: &[u8]) -> Result<bool, CmdError> {
        let left = self.options.left();
        let is_polygon = matches!(self.outline, Some(Outline::Polygon(_)));
        let outline = self.outline.as_ref();
        match word {
            _ if !self.form.is_search() => return Ok(false),
            _ if is(word, "frommember") && left >= 1 && !is_polygon => {
                if matches!(self.origin, Some(Origin::Place(_))) {
                    return Ok(false);
                }
                self.read_member()?;
            }
            _ if is(word, "fromlonlat") && left >= 2 && !is_polygon => {
                if matches!(self.origin, Some(Origin::Member(_))) {
                    return Ok(false);
                }
                self.read_place()?;
            }
            _ if is(word, "byradius") && left >= 2 => {
                if !matches!(outline, None | Some(Outline::Circle(_))) {
                    return Ok(false);
                }
                self.read_circle()?;
            }
            _ if is(word, "bybox") && left >= 3 => {
                if !matches!(outline, None | Some(Outline::Rectangle(..))) {
                    return Ok(false);
                }
                self.read_rectangle()?;
            }
            _ if is(word, "bypolygon") && left >= 1 && self.origin.is_none() => {
                if outline.is_some() && !is_polygon {
                    return Ok(false);
                }
                self.read_polygon()?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn read_place(&mut self) -> Result<(), CmdError> {
        let point = point_at(self.options.value()?, self.options.value()?)?;
        self.origin = Some(Origin::Place(point));
        Ok(())
    }

    fn read_member(&mut self) -> Result<(), CmdError> {
        let member = self.options.value()?;
        let point = match self.zset {
            Some(zset) => {
                let unknown = CmdError::fixed("ERR could not decode requested zset member");
                Some(Point::of_score(zset.score(member).ok_or(unknown)?))
            }
            None => None,
        };
        self.origin = Some(Origin::Member(point));
        Ok(())
    }

    /// Reads a length, which may be negative.
    fn length(&mut self, error: &'static str) -> Result<f64, CmdError> {
        parse_double(self.options.value()?).ok_or(CmdError::fixed(error))
    }

    fn read_circle(&mut self) -> Result<(), CmdError> {
        let radius = self.length("ERR need numeric radius")?;
        if radius < 0.0 {
            return Err(CmdError::fixed("ERR radius cannot be negative"));
        }
        self.unit = Unit::read(self.options.value()?)?;
        self.outline = Some(Outline::Circle(self.unit.to_meters(radius)));
        Ok(())
    }

    /// Skips the radius and the unit when the center member's key does not exist. Redis does not validate them in
    /// that case.
    fn skip_circle(&mut self) -> Result<(), CmdError> {
        self.options.value()?;
        self.options.value()?;
        self.outline = Some(Outline::Circle(0.0));
        Ok(())
    }

    fn read_rectangle(&mut self) -> Result<(), CmdError> {
        let width = self.length("ERR need numeric width")?;
        let height = self.length("ERR need numeric height")?;
        if width < 0.0 || height < 0.0 {
            return Err(CmdError::fixed("ERR height or width cannot be negative"));
        }
        self.unit = Unit::read(self.options.value()?)?;
        let [width, height] = [width, height].map(|length| self.unit.to_meters(length));
        self.outline = Some(Outline::Rectangle(width, height));
        Ok(())
    }

    fn read_polygon(&mut self) -> Result<(), CmdError> {
        let count = parse_i64(self.options.value()?).and_then(|count| i32::try_from(count).ok());
        let count = count.ok_or(CmdError::fixed("ERR invalid number of vertices"))?;
        let corners = usize::try_from(count).unwrap_or(0);
        if corners < 3 || corners > self.options.left() / 2 {
            return Err(CmdError::fixed(
                "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices",
            ));
        }
        let corners: Result<Vec<Point>, CmdError> = (0..corners)
            .map(|_| point_at(self.options.value()?, self.options.value()?))
            .collect();
        self.outline = Some(Outline::Polygon(corners?));
        self.unit = Unit::METERS;
        Ok(())
    }

    /// Checks that the options fit together.
    fn finish(self, args: &Args<'a>) -> Result<AreaQuery<'a>, CmdError> {
        if self.target.is_some() && self.details != Details::default() {
            return Err(CmdError::fixed(match self.form {
                Form::SearchStore => {
                    "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD \
                     options"
                }
                _ => {
                    "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and \
                     WITHCOORD options"
                }
            }));
        }
        let missing = |text| Err(CmdError::quoting(text, args.get(0), ""));
        let center = match self.origin {
            Some(Origin::Place(point) | Origin::Member(Some(point))) => Some(point),
            Some(Origin::Member(None)) => None,
            None if matches!(self.outline, Some(Outline::Polygon(_))) => None,
            None => {
                return missing(
                    "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for ",
                );
            }
        };
        let shape = match self.outline {
            Some(Outline::Circle(radius)) => center.map(|center| Shape::circle(center, radius)),
            Some(Outline::Rectangle(width, height)) => {
                center.map(|center| Shape::rectangle(center, width, height))
            }
            Some(Outline::Polygon(corners)) => Some(Shape::polygon(corners)),
            None => return missing("ERR exactly one of BYRADIUS and BYBOX can be specified for "),
        };
        if self.is_any && self.count.is_none() {
            return Err(CmdError::fixed(
                "ERR the ANY argument requires COUNT argument",
            ));
        }
        let limit = self.count.map(|count| Limit {
            count,
            is_any: self.is_any,
        });
        Ok(AreaQuery {
            shape,
            unit: self.unit,
            order: self.order,
            limit,
            details: self.details,
            target: self.target,
        })
    }
}
