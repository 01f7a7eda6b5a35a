//! The commands that define indexes, their aliases and their synonyms.
//!
//! The AOF and the replicas get the forms that begin with `FT._`, as from Redis. They answer OK if the change was made
//! before.

use super::common::{self, SINCE, UNKNOWN_INDEX};
use super::{building, cluster, spelling};
use crate::catalog::{Catalog, ExistingKeys, OnDrop, SharedIndex};
use crate::schema::{DUPLICATE_FIELD, Schema};
use crate::text::lower;
use dovetail_base::DbIndex;
use dovetail_command::acl::KeyAccess;
use dovetail_command::budget::ELEMENT_BYTES;
use dovetail_command::module::{may_suspend, state, suspend};
use dovetail_command::options::is;
use dovetail_command::rows::GROW;
use dovetail_command::spec::Categories;
use dovetail_command::{CmdError, Ctx, Flags, Group, Options, Outcome, Spec};
use dovetail_resp::Args;
use dovetail_seam::index::Progress;

const CREATE: &str = "index [ON <HASH | JSON>] [PREFIX count prefix [prefix ...]] [FILTER expression] [LANGUAGE language] \
    [LANGUAGE_FIELD field] [SCORE score] [SCORE_FIELD field] [PAYLOAD_FIELD field] [MAXTEXTFIELDS] [TEMPORARY seconds] \
    [NOOFFSETS] [NOHL] [NOFIELDS] [NOFREQS] [STOPWORDS count [word [word ...]]] [SKIPINITIALSCAN] \
    SCHEMA field [AS name] <TEXT | TAG | NUMERIC | GEO | GEOSHAPE | VECTOR> [option [option ...]]";
const ALTER: &str = "index [SKIPINITIALSCAN] SCHEMA ADD field [AS name] type [option [option ...]]";
const SCANS: &str = "O(K) for K fields; the keys are indexed in the background";
const DELETES: &str = "O(1), or O(N) if N documents are deleted";

/// The row of a command that changes a definition.
const fn row(name: &'static str, arity: i16, cost: &'static str, flags: Flags) -> Spec {
    Spec::new(name, arity, cluster::change)
        .of(Group::Search, SINCE, cost)
        .flags(flags)
}

/// The row of a command that drops an index. It can delete any number of keys, so it is as dangerous as FLUSHDB.
const fn drop_row(name: &'static str) -> Spec {
    row(name, -2, DELETES, Flags::WRITE).categories(Categories::DANGEROUS)
}

pub(super) const SPECS: &[Spec] = &[
    row("ft.create", -5, SCANS, GROW).doc(
        CREATE,
        "Creates an index of the hashes or JSON documents with some prefixes.",
    ),
    row("ft._createifnx", -5, SCANS, GROW).doc(CREATE, "Creates an index unless it exists."),
    row("ft.alter", -5, SCANS, GROW).doc(ALTER, "Adds fields to an index."),
    row("ft._alterifnx", -5, SCANS, GROW).doc(
        ALTER,
        "Adds fields to an index unless it has the first of them.",
    ),
    drop_row("ft.dropindex").doc("index [DD]", "Deletes an index, and with DD its documents."),
    drop_row("ft._dropindexifx").doc("index [DD]", "Deletes an index if it exists."),
    drop_row("ft.drop").doc(
        "index [KEEPDOCS]",
        "Deletes an index, and without KEEPDOCS its documents.",
    ),
    drop_row("ft._dropifx").doc(
        "index [KEEPDOCS]",
        "Deletes an index and its documents if it exists.",
    ),
    row("ft.aliasadd", 3, "O(1)", GROW).doc("alias index", "Gives an index another name."),
    row("ft._aliasaddifnx", 3, "O(1)", GROW).doc("alias index", "Adds an alias unless it exists."),
    row("ft.aliasupdate", 3, "O(1)", GROW).doc(
        "alias index",
        "Adds an alias, or moves it to another index.",
    ),
    row("ft.aliasdel", 2, "O(1)", Flags::WRITE).doc("alias", "Deletes an alias."),
    row("ft._aliasdelifx", 2, "O(1)", Flags::WRITE).doc("alias", "Deletes an alias if it exists."),
    Spec::new("ft.aliaslist", 2, list_aliases)
        .of(Group::Search, "8.10.0", "O(N) for N aliases of the index")
        .flags(Flags::READONLY)
        .doc("index", "Returns the aliases of an index."),
    Spec::new("ft._aliaslist", 1, list_all_aliases)
        .of(Group::Search, SINCE, "O(N) for N aliases")
        .flags(Flags::READONLY)
        .categories(Categories::ADMIN)
        .doc(
            "",
            "Returns each alias with its index, if the user may query that.",
        ),
    row("ft.synupdate", -4, "O(N) for N words", GROW).doc(
        "index group [SKIPINITIALSCAN] word [word ...]",
        "Adds words to a group of synonyms.",
    ),
    Spec::new("ft.syndump", 2, dump_synonyms)
        .of(Group::Search, SINCE, "O(N) for N synonyms")
        .flags(Flags::READONLY)
        .doc(
            "index",
            "Returns the synonyms of an index, each with its groups.",
        ),
];

/// An error that says that a change was made before.
#[derive(Clone, Copy)]
pub(super) enum AlreadyApplied {
    IndexExists,
    NoIndex,
    FieldExists,
    AliasExists,
    NoAlias,
}

impl AlreadyApplied {
    const ALL: [Self; 5] = [
        Self::IndexExists,
        Self::NoIndex,
        Self::FieldExists,
        Self::AliasExists,
        Self::NoAlias,
    ];

    /// The text with which the error reply begins.
    const fn prefix(self) -> &'static str {
        match self {
            Self::IndexExists => "Index already exists",
            Self::NoIndex => "Unknown Index name",
            Self::FieldExists => DUPLICATE_FIELD,
            Self::AliasExists => "Alias already exists",
            Self::NoAlias => "Alias does not exist",
        }
    }

    const fn error(self) -> CmdError {
        CmdError::fixed(self.prefix())
    }

    /// Decodes the error reply of another shard. It arrives as a line of RESP, and these errors of
    /// Redis have no code. `None` for any other error.
    pub(super) fn from_reply(line: &[u8]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|error| line.starts_with(error.prefix().as_bytes()))
    }
}

/// Makes the change of the running command on this node.
pub(super) fn apply(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let handler = match ctx.command_name() {
        "ft.create" | "ft._createifnx" => create,
        "ft.alter" | "ft._alterifnx" => alter,
        "ft.dropindex" | "ft._dropindexifx" | "ft.drop" | "ft._dropifx" => drop_index,
        "ft.aliasadd" | "ft._aliasaddifnx" => add_alias,
        "ft.aliasupdate" => update_alias,
        "ft.aliasdel" | "ft._aliasdelifx" => delete_alias,
        "ft.synupdate" => update_synonyms,
        "ft.dictadd" => spelling::add,
        "ft.dictdel" => spelling::remove,
        _ => return Err(CmdError::Syntax),
    };
    handler(ctx, args)
}

/// Ends a command whose change was made before: with OK in the forms that begin with `FT._`, or else with `error`.
fn unchanged(ctx: &mut Ctx<'_>, error: CmdError) -> Outcome {
    if !ctx.command_name().starts_with("ft._") {
        return Err(error);
    }
    ctx.reply.ok();
    Ok(())
}

/// Ends a command that has changed a definition. It is propagated under the name `command`.
fn changed(ctx: &mut Ctx<'_>, args: &Args<'_>, command: &str) -> Outcome {
    let argv = [command.as_bytes()].into_iter().chain(args.iter_from(1));
    ctx.propagate_as(&argv.collect::<Vec<_>>());
    if ctx.server.is_loading() {
        state::<Catalog>(ctx).borrow().mark_rebuild(args.get(1));
    }
    common::definitions_changed(ctx);
    ctx.reply.ok();
    Ok(())
}

/// A schema that needs another build is accepted from a primary or the AOF, because otherwise the index would be lost.
fn check_features(ctx: &Ctx<'_>, schema: &Schema) -> Outcome {
    if ctx.replays_records() {
        return Ok(());
    }
    schema.check_features().map_err(CmdError::text)
}

/// `FT.CREATE index [option ...] SCHEMA field [AS name] type [option ...] ...`.
fn create(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.db != DbIndex(0) {
        return Err(CmdError::fixed("Cannot create index on db != 0"));
    }
    let catalog = state::<Catalog>(ctx);
    let name = args.get(1);
    if catalog.borrow().has_index(name) {
        return unchanged(ctx, AlreadyApplied::IndexExists.error());
    }

    let schema = Schema::parse(name, &mut Options::from(args, 2), &catalog.borrow().members);
    let schema = schema.map_err(CmdError::text)?;
    check_features(ctx, &schema)?;
    // A temporary index deletes its documents when it expires.
    let access = if schema.temporary_ms.is_some() {
        KeyAccess::BOTH
    } else {
        KeyAccess::READ
    };
    common::check_acl(ctx, &schema, access)?;
    if catalog.borrow().aliases.contains_key(name) {
        // The new index will get the queries for the alias of the same name. So the client must be allowed to use the
        // alias's index.
        open_aliased(ctx, name)?;
    }

    let existing_keys = if schema.options.skip_initial_scan {
        ExistingKeys::Skip
    } else {
        ExistingKeys::Scan
    };
    catalog
        .borrow_mut()
        .define(ctx.keyspace, schema, existing_keys);
    changed(ctx, args, "FT._CREATEIFNX")
}

/// Reads the option `SKIPINITIALSCAN`, if it is next.
fn read_scan_option(options: &mut Options<'_>) -> ExistingKeys {
    if options.take("SKIPINITIALSCAN") {
        ExistingKeys::Skip
    } else {
        ExistingKeys::Scan
    }
}

/// `FT.ALTER index [SKIPINITIALSCAN] SCHEMA ADD field [AS name] type [option ...] ...`.
fn alter(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let index = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX)?;
    let mut options = Options::from(args, 2);
    let existing_keys = read_scan_option(&mut options);
    if !options.take("SCHEMA") {
        return Err(CmdError::fixed("ALTER must be followed by SCHEMA"));
    }
    if !options.take("ADD") {
        return Err(CmdError::fixed("Unknown action passed to ALTER SCHEMA"));
    }

    // If the first new field exists already, this change may have been made before.
    let mut first = options;
    let path = first.next().ok_or(CmdError::fixed("No fields provided"))?;
    let alias = if first.take("AS") { first.next() } else { None };
    let name = alias.unwrap_or(path);
    let field_exists = index.borrow().schema().field(name).is_some();

    let catalog = state::<Catalog>(ctx);
    let schema = index
        .borrow()
        .schema()
        .with_fields(&mut options, &catalog.borrow().members);
    match schema.map_err(CmdError::text) {
        Ok(schema) => {
            check_features(ctx, &schema)?;
            catalog
                .borrow_mut()
                .define(ctx.keyspace, schema, existing_keys);
        }
        Err(error) if field_exists => return unchanged(ctx, error),
        Err(error) => return Err(error),
    }
    // Replicas and the AOF get the form that succeeds even if the field exists already.
    changed(ctx, args, "FT._ALTERIFNX")
}

/// `FT.DROPINDEX index [DD]`, and the older `FT.DROP index [KEEPDOCS]`, which deletes the documents
/// by default. The documents of a temporary index are deleted, too.
fn drop_index(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.arity_error());
    }
    let catalog = state::<Catalog>(ctx);
    if catalog.borrow().resolve(args.get(1)).is_none() {
        return unchanged(ctx, AlreadyApplied::NoIndex.error());
    }
    let index = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX)?;
    let name = index.borrow().schema().name.clone();

    let on_drop = requested_on_drop(ctx, args, index.borrow().schema());
    match on_drop {
        OnDrop::KeepDocuments => common::check_acl(ctx, index.borrow().schema(), KeyAccess::READ)?,
        OnDrop::DeleteDocuments => {
            common::check_acl(ctx, index.borrow().schema(), KeyAccess::BOTH)?;
            prepare_deletion(ctx, &index, &name)?;
        }
    }

    catalog
        .borrow_mut()
        .drop_index(ctx, &name, on_drop, |ctx, argv| ctx.propagate_as(argv));
    common::definitions_changed(ctx);
    ctx.reply.ok();
    Ok(())
}

/// What the running FT.DROPINDEX or FT.DROP does with the documents of the index with `schema`.
fn requested_on_drop(ctx: &Ctx<'_>, args: &Args<'_>, schema: &Schema) -> OnDrop {
    let has = |option| args.try_get(2).is_some_and(|arg| is(arg, option));
    let asks_to_delete = if ctx.command_name().contains("dropindex") {
        has("DD")
    } else {
        !has("KEEPDOCS")
    };
    let is_temporary = schema.temporary_ms.is_some();
    if (asks_to_delete || is_temporary) && !has("_FORCEKEEPDOCS") {
        OnDrop::DeleteDocuments
    } else {
        OnDrop::KeepDocuments
    }
}

/// Returns `Ok` when all remaining documents of `index` can be deleted at once. For that, the index
/// must be complete.
fn prepare_deletion(ctx: &mut Ctx<'_>, index: &SharedIndex, name: &[u8]) -> Outcome {
    // In a cluster, wait until the index shows only the documents of this node's slots.
    cluster::await_slots(ctx)?;

    // If the request may pause, delete the documents in slices until few are left.
    let catalog = state::<Catalog>(ctx);
    if may_suspend(ctx) && catalog.borrow_mut().thin_out(ctx, index) == Progress::More {
        return Err(suspend(ctx, ()).into());
    }

    if ctx.replays_records() {
        // A replayed command can neither wait nor fail, so it finishes the scan at once.
        catalog.borrow_mut().finish_scan(ctx.keyspace, index);
    } else if !may_suspend(ctx) {
        // A transaction or script fails if the scan is too long.
        let built = building::await_index(ctx, name, &mut None, |_| None);
        built.or_else(|stop| stop.outcome(ctx, ()))?;
    }
    Ok(())
}

fn add_alias(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if check_alias(ctx, args)? {
        return unchanged(ctx, AlreadyApplied::AliasExists.error());
    }
    set_alias(ctx, args, "FT._ALIASADDIFNX")
}

fn update_alias(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if check_alias(ctx, args)? {
        open_aliased(ctx, args.get(1))?;
    }
    set_alias(ctx, args, "FT.ALIASUPDATE")
}

/// Checks that argument 1 may be an alias of the index that argument 2 names. Returns whether that alias exists
/// already.
fn check_alias(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<bool, CmdError> {
    const UNKNOWN: CmdError = CmdError::fixed("Unknown index name (or name is an alias itself)");
    common::open(ctx, args.get(2), |_| UNKNOWN)?;
    let catalog = state::<Catalog>(ctx);
    if !catalog.borrow().has_index(args.get(2)) {
        return Err(UNKNOWN);
    }
    // An index may be created with the name of an existing alias. A rewritten AOF then adds the alias after the index,
    // so allow that.
    if catalog.borrow().has_index(args.get(1)) && !ctx.replays_records() {
        return Err(CmdError::fixed(
            "Alias conflicts with an existing index name",
        ));
    }
    Ok(catalog.borrow().aliases.contains_key(args.get(1)))
}

/// Checks that the client may use the index to which an existing `alias` leads.
fn open_aliased(ctx: &Ctx<'_>, alias: &[u8]) -> Outcome {
    let name = state::<Catalog>(ctx).borrow().aliases.get(alias).cloned();
    common::open(ctx, &name.ok_or(UNKNOWN_INDEX)?, |_| UNKNOWN_INDEX).map(drop)
}

fn set_alias(ctx: &mut Ctx<'_>, args: &Args<'_>, command: &str) -> Outcome {
    let alias = args.get(1).to_vec();
    let name = args.get(2).to_vec();
    let catalog = state::<Catalog>(ctx);
    catalog.borrow_mut().aliases.insert(alias, name);
    changed(ctx, args, command)
}

fn delete_alias(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let catalog = state::<Catalog>(ctx);
    let alias = args.get(1);
    if !catalog.borrow().aliases.contains_key(alias) {
        let error = if catalog.borrow().has_index(alias) {
            CmdError::fixed("Alias does not belong to provided spec")
        } else {
            AlreadyApplied::NoAlias.error()
        };
        return unchanged(ctx, error);
    }
    open_aliased(ctx, alias)?;
    catalog.borrow_mut().aliases.remove(alias);
    catalog
        .borrow_mut()
        .copies
        .note_removal(alias, ctx.now.monotonic);
    changed(ctx, args, "FT._ALIASDELIFX")
}

fn list_aliases(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    common::open(ctx, args.get(1), |_| UNKNOWN_INDEX)?;
    let catalog = state::<Catalog>(ctx);
    let catalog = catalog.borrow();
    if !catalog.has_index(args.get(1)) {
        return Err(UNKNOWN_INDEX);
    }
    let aliases = catalog.aliases.with_value(&args.get(1).to_vec());
    ctx.reply.set(aliases.len());
    aliases.iter().for_each(|alias| ctx.reply.bulk(alias));
    Ok(())
}

fn list_all_aliases(ctx: &mut Ctx<'_>, _: &Args<'_>) -> Outcome {
    let catalog = state::<Catalog>(ctx);
    let catalog = catalog.borrow();
    let may_use = |(_, name): &(&Vec<u8>, &Vec<u8>)| {
        let index = catalog.resolve(name);
        index.is_some_and(|index| {
            common::check_acl(ctx, index.borrow().schema(), KeyAccess::READ).is_ok()
        })
    };
    let aliases: Vec<_> = catalog.aliases.iter().filter(may_use).collect();
    ctx.reply.map(aliases.len());
    for (alias, name) in aliases {
        ctx.reply.bulk(alias);
        ctx.reply.bulk(name);
    }
    Ok(())
}

/// `FT.SYNUPDATE index group [SKIPINITIALSCAN] term ...`.
fn update_synonyms(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let index = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX)?;
    // Each term gets a copy of the name of the group, and compares it with those of its other groups.
    let bytes = args.len() as u64 * (ELEMENT_BYTES + args.get(2).len() as u64);
    let groups = |arg| {
        index
            .borrow()
            .schema()
            .synonyms
            .groups_of(&lower(arg))
            .len() as u64
    };
    let comparisons = args.iter_from(3).map(groups).sum::<u64>();
    // Refuse the command before any change if these steps and bytes exceed its budget.
    ctx.check_budget(
        args,
        comparisons.saturating_mul(1 + args.get(2).len() as u64 / 64),
        bytes,
    )?;

    let mut options = Options::from(args, 3);
    let existing_keys = read_scan_option(&mut options);
    let add = |schema: &mut Schema| {
        while let Some(arg) = options.next() {
            schema.synonyms.add(args.get(2), arg);
        }
    };
    state::<Catalog>(ctx)
        .borrow_mut()
        .revise(ctx.keyspace, &index, existing_keys, add);
    changed(ctx, args, "FT.SYNUPDATE")
}

fn dump_synonyms(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let index = common::open(ctx, args.get(1), |_| UNKNOWN_INDEX)?;
    let index = index.borrow();
    let synonyms = index.schema().synonyms.iter();
    ctx.reply.map(synonyms.len());
    for (arg, groups) in synonyms {
        ctx.reply.bulk(arg);
        ctx.reply.bulks(groups);
    }
    Ok(())
}
