//! Parsers of the commands on geo indexes, which are sorted sets with geohashes as scores.

use crate::command::arguments::Arguments;
use crate::command::double::parse_double;
use crate::command::encoding::Header;
use crate::command::error::CommandError;
use crate::command::flags::zadd;
use crate::command::geo::option::{
    ANY, ASC, BOX, DESC, FROM_MEMBER, MEMBER_LIST, STORE_DIST, WITH_COORD, WITH_DIST, WITH_HASH,
};
use crate::command::geo::{Point, Search};
use crate::command::parse::Parsed;
use crate::command::parse::sorted_set::{Additions, encode_additions};
use crate::command::span::Score;
use crate::command::table::{CommandId, Op};

/// `GEOADD key [NX | XX] [CH] longitude latitude member …`, which is encoded as a `ZADD`.
pub(super) fn add(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    use zadd::{CH, NX, XX};
    let key = args.bytes()?;
    while let Some(flag) = args.choice(&[("nx", NX), ("xx", XX), ("ch", CH)]) {
        header.flags |= flag;
    }
    let (triples @ [_, ..], []) = args.rest().as_chunks() else { return Err(CommandError::Syntax) };
    if header.flags & (NX | XX) == NX | XX {
        return Err(CommandError::Syntax);
    }
    let mut additions = Additions::new();
    for &[longitude, latitude, member] in triples {
        additions.push((Score::new(point([longitude, latitude])?.score()).to_bytes(), member));
    }
    encode_additions(key, &additions, header)
}

/// `GEODIST key member1 member2 [M | KM | FT | MI]`.
pub(super) fn distance(mut args: Arguments<'_>, header: Header) -> Parsed {
    let [key, from, to] = args.array()?;
    let unit_m = match args.rest() {
        [] => 1.0,
        [name] => unit(name)?,
        _ => return Err(CommandError::Syntax),
    };
    Ok(header.encode(&[key, from, to, &unit_m.to_le_bytes()]))
}

/// `GEORADIUS key longitude latitude radius unit [option …]`, `GEORADIUSBYMEMBER`, and their `_RO`
/// forms.
pub(super) fn radius(mut args: Arguments<'_>, mut header: Header) -> Parsed {
    let (key, mut search, mut destination) = (args.bytes()?, Search::default(), None);
    if matches!(args.spec.id, CommandId::GeoRadius | CommandId::GeoRadiusRo) {
        search.point = point(args.array()?)?;
    } else {
        (search.member, search.options) = (args.bytes()?, FROM_MEMBER);
    }
    circle(args.array()?, &mut search)?;
    while !args.is_empty() {
        if header.op == Op::GeoRadius
            && let Some(option) = args.choice(&[("store", 0), ("storedist", STORE_DIST)])
        {
            destination = Some(args.bytes()?);
            search.options = search.options & !STORE_DIST | option;
        } else {
            result_option(&mut args, &mut search)?;
        }
    }
    if destination.is_some() {
        check_storable(&search, "STORE option in GEORADIUS")?;
    } else if header.tag.is_none() {
        // It only reads. But a session saves the reply, which needs the log.
        header.op = Op::GeoSearch;
    }
    let search = finish(search)?;
    Ok(header.encode(&[&[&search[..], key], destination.as_slice()].concat()))
}

/// `GEOSEARCH key FROMMEMBER … | FROMLONLAT … BYRADIUS … | BYBOX … [option …]`, and
/// `GEOSEARCHSTORE`.
pub(super) fn search(mut args: Arguments<'_>, header: Header) -> Parsed {
    let destination = if header.op == Op::GeoSearchStore { Some(args.bytes()?) } else { None };
    let (key, mut search) = (args.bytes()?, Search::default());
    let (mut has_point, mut has_circle) = (false, false);
    let mut members = Vec::new();
    while !args.is_empty() {
        if !has_point && args.keyword("frommember") {
            search.member = args.bytes()?;
            members.push(search.member);
            search.options |= FROM_MEMBER;
        } else if !search.has(FROM_MEMBER) && args.keyword("fromlonlat") {
            (search.point, has_point) = (point(args.array()?)?, true);
        } else if !search.has(BOX) && args.keyword("byradius") {
            circle(args.array()?, &mut search)?;
            has_circle = true;
        } else if !has_circle && args.keyword("bybox") {
            rectangle(args.array()?, &mut search)?;
        } else if destination.is_some() && args.keyword("storedist") {
            search.options |= STORE_DIST;
        } else {
            result_option(&mut args, &mut search)?;
        }
    }
    if destination.is_some() {
        check_storable(&search, "GEOSEARCHSTORE")?;
    }
    let missing = |choices| {
        let name = args.name.escape_ascii();
        Err(CommandError::other(format!("exactly one of {choices} can be specified for {name}")))
    };
    if !has_point && !search.has(FROM_MEMBER) {
        return missing("FROMMEMBER or FROMLONLAT");
    }
    if !has_circle && !search.has(BOX) {
        return missing("BYRADIUS and BYBOX");
    }
    let mut list = Vec::new();
    if members.iter().any(|&member| member != search.member) {
        for member in members {
            let length = u32::try_from(member.len()).expect("requests are far below 4 GiB");
            list.extend(length.to_le_bytes().iter().chain(member));
        }
        (search.member, search.options) = (&list, search.options | MEMBER_LIST);
    }
    let search = finish(search)?;
    Ok(header.encode(&[&[&search[..]], destination.as_slice(), &[key]].concat()))
}

/// Takes one of the options that all searches have.
fn result_option(args: &mut Arguments<'_>, search: &mut Search<'_>) -> Result<(), CommandError> {
    const SWITCHES: &[(&str, u16)] = &[
        ("withdist", WITH_DIST),
        ("withhash", WITH_HASH),
        ("withcoord", WITH_COORD),
        ("any", ANY),
    ];
    if args.keyword("count") {
        let count = u64::try_from(args.integer()?).ok().filter(|count| *count > 0);
        search.count = count.ok_or(CommandError::other("COUNT must be > 0"))?;
    } else if let Some(order) = args.choice(&[("asc", ASC), ("desc", DESC)]) {
        search.options = search.options & !(ASC | DESC) | order;
    } else {
        search.options |= args.choice(SWITCHES).ok_or_else(|| args.unknown_option())?;
    }
    Ok(())
}

fn check_storable(search: &Search<'_>, subject: &str) -> Result<(), CommandError> {
    if search.has(WITH_DIST | WITH_HASH | WITH_COORD) {
        return Err(CommandError::other(format!(
            "{subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
        )));
    }
    Ok(())
}

/// Encodes a search. A count without `ANY` or an order asks for the nearest members.
fn finish(mut search: Search<'_>) -> Result<Vec<u8>, CommandError> {
    if search.count == 0 && search.has(ANY) {
        return Err(CommandError::other("the ANY argument requires COUNT argument"));
    }
    if search.count != 0 && !search.has(ANY | DESC) {
        search.options |= ASC;
    }
    Ok(search.encode())
}

fn point([longitude, latitude]: [&[u8]; 2]) -> Result<Point, CommandError> {
    let degrees = |text| parse_double(text).ok_or(CommandError::NotAFloat);
    let (longitude, latitude) = (degrees(longitude)?, degrees(latitude)?);
    Some(Point { longitude, latitude }).filter(|point| point.is_valid()).ok_or_else(|| {
        CommandError::other(format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}"))
    })
}

fn circle([radius, unit_name]: [&[u8]; 2], search: &mut Search<'_>) -> Result<(), CommandError> {
    let radius = parse_double(radius).ok_or(CommandError::other("need numeric radius"))?;
    if radius < 0.0 {
        return Err(CommandError::other("radius cannot be negative"));
    }
    search.unit_m = unit(unit_name)?;
    search.reach_east_m = radius * search.unit_m;
    search.reach_north_m = search.reach_east_m;
    Ok(())
}

fn rectangle(args: [&[u8]; 3], search: &mut Search<'_>) -> Result<(), CommandError> {
    let [width, height, unit_name] = args;
    let width = parse_double(width).ok_or(CommandError::other("need numeric width"))?;
    let height = parse_double(height).ok_or(CommandError::other("need numeric height"))?;
    if width < 0.0 || height < 0.0 {
        return Err(CommandError::other("height or width cannot be negative"));
    }
    search.unit_m = unit(unit_name)?;
    search.reach_east_m = width * search.unit_m / 2.0;
    search.reach_north_m = height * search.unit_m / 2.0;
    search.options |= BOX;
    Ok(())
}

/// The meters of a unit.
fn unit(name: &[u8]) -> Result<f64, CommandError> {
    const UNITS: [(&str, f64); 4] = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = UNITS.iter().find(|(unit, _)| name.eq_ignore_ascii_case(unit.as_bytes()));
    let error = CommandError::other("unsupported unit provided. please use M, KM, FT, MI");
    found.map(|&(_, meters)| meters).ok_or(error)
}
