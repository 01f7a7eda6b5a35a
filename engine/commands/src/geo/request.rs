//! The arguments of GEOSEARCH, GEOSEARCHSTORE and the GEORADIUS commands.

use super::geometry::Point;
use super::geometry::Shape;
use super::{meters_per_unit, point_at};
use dovetail_base::double::parse_score;
use dovetail_command::options::{is, parse_as};
use dovetail_command::{CmdError, Options, refuse};
use dovetail_dataset::value::zset::ZsetRef;
use dovetail_resp::Args;

/// Identifies the GEO search command whose arguments are parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GeoCommand {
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

impl GeoCommand {
    /// The index of the argument that names the key to search.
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
#[derive(Clone, Debug, Default)]
pub(super) struct AreaQuery<'a> {
    /// The area to search. `None` if its center is given as a member, and the key does not exist.
    pub(super) shape: Option<Shape>,
    /// The unit of the distances, in meters.
    pub(super) unit: f64,
    pub(super) order: Option<Order>,
    /// COUNT: the maximum number of results.
    pub(super) count: Option<usize>,
    /// ANY: return the first `count` members that are found, not the nearest ones.
    pub(super) is_any: bool,
    pub(super) details: Details,
    pub(super) target: Option<Target<'a>>,
}

impl<'a> AreaQuery<'a> {
    /// Whether the result depends on the order in which the members are found. Otherwise they are all sorted later.
    pub(super) const fn depends_on_cell_order(&self) -> bool {
        self.is_any || (self.order.is_none() && self.count.is_none() && self.target.is_none())
    }

    /// Reads the arguments. `zset` is the sorted set to search. It is needed here because Redis looks up the member
    /// of FROMMEMBER before it parses the arguments that follow.
    pub(super) fn read(
        args: &Args<'a>,
        command: GeoCommand,
        zset: Option<ZsetRef<'_>>,
    ) -> Result<Self, CmdError> {
        let mut reader = Reader {
            options: Options::from(args, command.source() + 1),
            command,
            zset,
            origin: None,
            outline: None,
            query: Self {
                unit: 1.0,
                ..Self::default()
            },
        };
        if command == GeoCommand::SearchStore {
            // The destination gets the positions as scores, unless STOREDIST follows.
            reader.query.target = Some(Target {
                key: args.get(1),
                has_distances: false,
            });
        }

        // The GEORADIUS commands have their center and radius at fixed positions.
        match command {
            GeoCommand::Search | GeoCommand::SearchStore => {}
            GeoCommand::Radius | GeoCommand::RadiusReadOnly => {
                reader.read_origin_point()?;
                reader.read_circle()?;
            }
            GeoCommand::RadiusByMember | GeoCommand::RadiusByMemberReadOnly => {
                reader.read_member()?;
                match zset {
                    Some(_) => reader.read_circle()?,
                    // If the key does not exist, Redis does not validate the radius and its unit.
                    None => reader.skip_circle(),
                }
            }
        }

        while let Some(arg) = reader.options.next() {
            if !reader.read_option(arg)? && !reader.read_area(arg)? {
                return Err(CmdError::Syntax);
            }
        }
        reader.finish(args)
    }
}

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
    command: GeoCommand,
    zset: Option<ZsetRef<'z>>,
    origin: Option<Origin>,
    outline: Option<Outline>,
    query: AreaQuery<'a>,
}

impl<'a> Reader<'a, '_> {
    /// Reads an option that is not about the area. Returns false if `arg` is not such an option.
    fn read_option(&mut self, arg: &[u8]) -> Result<bool, CmdError> {
        let query = &mut self.query;
        match arg {
            _ if is(arg, "withdist") => query.details.distance = true,
            _ if is(arg, "withhash") => query.details.hash = true,
            _ if is(arg, "withcoord") => query.details.position = true,
            _ if is(arg, "any") => query.is_any = true,
            _ if is(arg, "asc") => query.order = Some(Order::NearestFirst),
            _ if is(arg, "desc") => query.order = Some(Order::FarthestFirst),
            _ if is(arg, "count") => {
                let Ok(count @ 1..) = usize::try_from(self.options.integer()?) else {
                    return refuse("ERR COUNT must be > 0");
                };
                query.count = Some(count);
            }
            _ if (is(arg, "store") || is(arg, "storedist")) && self.command.has_store() => {
                query.target = Some(Target {
                    key: self.options.value()?,
                    has_distances: is(arg, "storedist"),
                });
            }
            _ if is(arg, "storedist") && self.command == GeoCommand::SearchStore => {
                if let Some(target) = &mut query.target {
                    target.has_distances = true;
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads an option about the area. Returns false if `arg` is not such an option, or contradicts an earlier one.
    fn read_area(&mut self, arg: &[u8]) -> Result<bool, CmdError> {
        let left = self.options.left();
        let origin = self.origin;
        let outline = self.outline.as_ref();

        // An option may be repeated, but not be mixed with another option of its kind. A polygon has no center.
        let is_polygon = matches!(outline, Some(Outline::Polygon(_)));
        let allows_member = !is_polygon && !matches!(origin, Some(Origin::Place(_)));
        let allows_point = !is_polygon && !matches!(origin, Some(Origin::Member(_)));
        let allows_circle = matches!(outline, None | Some(Outline::Circle(_)));
        let allows_box = matches!(outline, None | Some(Outline::Rectangle(..)));
        let allows_polygon = origin.is_none() && (outline.is_none() || is_polygon);

        match arg {
            _ if !self.command.is_search() => return Ok(false),
            _ if is(arg, "frommember") && left >= 1 && allows_member => self.read_member()?,
            _ if is(arg, "fromlonlat") && left >= 2 && allows_point => self.read_origin_point()?,
            _ if is(arg, "byradius") && left >= 2 && allows_circle => self.read_circle()?,
            _ if is(arg, "bybox") && left >= 3 && allows_box => self.read_rectangle()?,
            _ if is(arg, "bypolygon") && left >= 1 && allows_polygon => self.read_polygon()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn read_origin_point(&mut self) -> Result<(), CmdError> {
        let point = point_at(self.options.value()?, self.options.value()?)?;
        self.origin = Some(Origin::Place(point));
        Ok(())
    }

    fn read_member(&mut self) -> Result<(), CmdError> {
        let member = self.options.value()?;
        let unknown = CmdError::Conflict("ERR could not decode requested zset member");
        let score = self.zset.map(|zset| zset.score(member).ok_or(unknown));
        let point = score.transpose()?.map(Point::of_score);
        self.origin = Some(Origin::Member(point));
        Ok(())
    }

    /// Reads a length, which may be negative.
    fn length(&mut self, error: &'static str) -> Result<f64, CmdError> {
        parse_score(self.options.value()?).ok_or(CmdError::fixed(error))
    }

    fn read_circle(&mut self) -> Result<(), CmdError> {
        let radius = self.length("ERR need numeric radius")?;
        if radius < 0.0 {
            return refuse("ERR radius cannot be negative");
        }
        self.query.unit = meters_per_unit(self.options.value()?)?;
        self.outline = Some(Outline::Circle(radius * self.query.unit));
        Ok(())
    }

    /// Skips the radius and the unit when the center member's key does not exist. Redis does not validate them in
    /// that case.
    fn skip_circle(&mut self) {
        self.options.skip(2);
        self.outline = Some(Outline::Circle(0.0));
    }

    fn read_rectangle(&mut self) -> Result<(), CmdError> {
        let width = self.length("ERR need numeric width")?;
        let height = self.length("ERR need numeric height")?;
        if width < 0.0 || height < 0.0 {
            return refuse("ERR height or width cannot be negative");
        }
        self.query.unit = meters_per_unit(self.options.value()?)?;
        let [width, height] = [width, height].map(|length| length * self.query.unit);
        self.outline = Some(Outline::Rectangle(width, height));
        Ok(())
    }

    fn read_polygon(&mut self) -> Result<(), CmdError> {
        let count: i32 = parse_as(self.options.value()?).ok_or("ERR invalid number of vertices")?;
        let corners = usize::try_from(count).unwrap_or(0);
        if corners < 3 || corners > self.options.left() / 2 {
            return refuse("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices");
        }
        let corners: Result<Vec<Point>, CmdError> = (0..corners)
            .map(|_| point_at(self.options.value()?, self.options.value()?))
            .collect();
        self.outline = Some(Outline::Polygon(corners?));
        self.query.unit = 1.0;
        Ok(())
    }

    /// Checks that the options fit together.
    fn finish(self, args: &Args<'a>) -> Result<AreaQuery<'a>, CmdError> {
        let mut query = self.query;
        if query.target.is_some() && query.details != Details::default() {
            return Err(CmdError::fixed(match self.command {
                GeoCommand::SearchStore => {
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

        query.shape = match self.outline {
            Some(Outline::Circle(radius)) => center.map(|center| Shape::circle(center, radius)),
            Some(Outline::Rectangle(width, height)) => {
                center.map(|center| Shape::rectangle(center, width, height))
            }
            Some(Outline::Polygon(corners)) => Some(Shape::polygon(corners)),
            None => return missing("ERR exactly one of BYRADIUS and BYBOX can be specified for "),
        };

        if query.is_any && query.count.is_none() {
            return refuse("ERR the ANY argument requires COUNT argument");
        }
        Ok(query)
    }
}
