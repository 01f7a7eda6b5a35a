//! A value type of your own that can be larger than memory: a journal whose entries move to the cold store one by one.
//!
//!     cargo run -p dovetail-server --example paged_type -- --port 7777 --maxmemory 100mb --tiered-store log
//!     redis-cli -p 7777 JOURNAL.APPEND visits "a long text"
//!     redis-cli -p 7777 JOURNAL.GET visits 0
//!
//! Read `value_type/main.rs` first. This example adds `Pageable`, and a plan for each command.

use dovetail_engine::command::collections::{notify_write, read};
use dovetail_engine::command::options::integer;
use dovetail_engine::command::rows::{FAST_GROW, FAST_READ, READ, UPDATE};
use dovetail_engine::command::spec::NO_PAGES;
use dovetail_engine::command::{CmdError, Ctx, Group, Keys, Module, Outcome, Spec, module};
use dovetail_engine::dataset::keyspace::{EventClasses, ExpireTime};
use dovetail_engine::dataset::value::Value;
use dovetail_engine::dataset::value::module::{boxed, boxed_mut};
use dovetail_engine::resp::{Args, Reply};
use dovetail_engine::seam::value_type::{
    Damaged, DirectoryReader, DirectoryWriter, ItemReader, ItemWriter, ModuleId, ModuleType,
    ModuleValue, Page, PageReader, PageWriter, Pageable, Position, TypeName, ValueType,
};
use dovetail_server::{Backends, CountingAllocator};
use std::any::Any;
use std::process::ExitCode;

/// An entry has its text, its page, or both. A real type would put many small elements into one page.
#[derive(Clone, Debug)]
struct Entry {
    text: Option<Vec<u8>>,
    page: Option<Page>,
}

#[derive(Clone, Debug, Default)]
struct Journal {
    entries: Vec<Entry>,
    /// The indexes of the entries whose texts are in memory, and the bytes of these.
    hot: Vec<usize>,
    hot_bytes: usize,
}

const ENTRY_BYTES: usize = size_of::<Entry>() + Page::MEMORY_BYTES;
const NAME: TypeName = TypeName::new("journal-1");

static JOURNAL: ModuleType = ModuleType::new(NAME, 1..=1, load).load_directory(load_directory);

impl Journal {
    fn push(&mut self, text: Vec<u8>) {
        self.hot.push(self.entries.len());
        self.hot_bytes += text.len();
        let text = Some(text);
        self.entries.push(Entry { text, page: None });
    }

    fn page_in_entry(&mut self, index: usize, from: &mut dyn PageReader) {
        if let Some(entry) = self
            .entries
            .get_mut(index)
            .filter(|entry| entry.text.is_none())
            && let Some(text) = entry.page.as_ref().and_then(|page| from.read(page))
        {
            self.hot.push(index);
            self.hot_bytes += text.len();
            entry.text = Some(text);
        }
    }
}

impl Pageable for Journal {
    fn is_worth_paging(&self, min_bytes: usize) -> bool {
        self.hot_bytes >= min_bytes
    }

    fn has_cold_pages(&self) -> bool {
        self.hot.len() < self.entries.len()
    }

    fn page_out(&mut self, out: &mut dyn PageWriter) -> bool {
        let before = self.hot.len();
        while let Some(&index) = self.hot.last()
            && out.wants_page()
        {
            let Entry { text, page } = &mut self.entries[index];
            let bytes = text.as_deref().expect("the entry is hot");
            // An entry never changes, so it is written only once.
            *page = page.take().or_else(|| out.write(bytes, ENTRY_BYTES));
            if page.is_none() {
                break;
            }
            self.hot_bytes -= bytes.len();
            self.hot.pop();
            *text = None;
        }
        self.hot.len() < before
    }

    fn page_in(&mut self, from: &mut dyn PageReader) {
        for index in 0..self.entries.len() {
            if from.is_full() {
                break;
            }
            self.page_in_entry(index, from);
        }
    }

    /// The list of pages says everything. Another type would add counts or bounds to `out.bytes()`.
    fn save_directory(&self, out: &mut dyn DirectoryWriter) -> bool {
        for entry in &self.entries {
            match &entry.page {
                Some(page) => out.page(page),
                None => out.elements(entry.text.as_ref().expect("it is hot"), ENTRY_BYTES),
            }
        }
        true
    }
}

impl ValueType for Journal {
    fn memory(&self) -> usize {
        self.entries.len() * ENTRY_BYTES + self.hot_bytes
    }

    fn pageable(&self) -> Option<&dyn Pageable> {
        Some(self)
    }

    fn pageable_mut(&mut self) -> Option<&mut dyn Pageable> {
        Some(self)
    }
}

impl ModuleValue for Journal {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, 1) }
    }

    /// Saves in parts, and reads the cold entries from the store.
    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        for (index, entry) in self.entries.iter().enumerate().skip(from.0) {
            if index > from.0 && out.is_full() {
                return Some(Position(index, 0));
            }
            if let Some(text) = &entry.text {
                out.text(text);
            } else {
                let text = out.read_page(entry.page.as_ref()?)?;
                out.text(&text);
            }
        }
        None
    }

    /// The copy shares the pages.
    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }
}

fn load(_version: u16, items: &mut ItemReader) -> Result<Box<dyn ModuleValue>, Damaged> {
    let mut journal = Journal::default();
    while items.left() > 0 {
        let text = Some(items.text()?).filter(|text| !text.is_empty());
        journal.push(text.ok_or(Damaged("an entry is empty"))?);
    }
    Ok(Box::new(journal))
}

fn load_directory(
    _version: u16,
    from: &mut DirectoryReader<'_>,
) -> Result<Box<dyn ModuleValue>, Damaged> {
    let mut journal = Journal::default();
    while let Some(page) = from.next_page() {
        // The entry of a lost page is left out.
        if page.is_some() {
            journal.entries.push(Entry { text: None, page });
        }
    }
    Ok(Box::new(journal))
}

const COMMANDS: &[Spec] = &[
    Spec::new("journal.append", 3, append)
        .of(Group::Module, "1.0.0", "O(1)")
        .flags(FAST_GROW)
        .keys(&[Keys::first(UPDATE)])
        .pages(NO_PAGES)
        .doc("key text", "Adds an entry to a journal."),
    Spec::new("journal.get", 3, get)
        .of(Group::Module, "1.0.0", "O(1)")
        .flags(FAST_READ)
        .keys(&[Keys::first(READ)])
        .pages(plan_of_get)
        .doc("key index", "Returns an entry of a journal."),
];

fn append(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (key, text) = (ctx.key(args.get(1)), args.get(2).to_vec());
    if text.is_empty() {
        return Err("ERR the text is empty".into());
    }
    let db = ctx.keyspace.db(ctx.db);
    if let Some(mut entry) = db.edit(&key) {
        let journal: &mut Journal = boxed_mut(&mut entry).ok_or(CmdError::WrongType)?;
        journal.push(text);
        module::changed(ctx, &key, "journal.append");
    } else {
        let mut journal = Box::<Journal>::default();
        journal.push(text);
        let stored = db.put_module(&key, journal, ExpireTime::Clear);
        notify_write(ctx, &key, stored, EventClasses::MODULE, "journal.append");
    }
    ctx.reply.ok();
    Ok(())
}

fn index_of(args: &Args<'_>) -> Result<usize, CmdError> {
    Ok(usize::try_from(integer(args.get(2))?).unwrap_or(usize::MAX))
}

/// Runs before the handler, until the entry is in memory. The key may have any type.
fn plan_of_get(args: &Args<'_>, _key: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let (Value::Module(value), Ok(index)) = (value, index_of(args))
        && let Some(journal) = (&mut **value as &mut dyn Any).downcast_mut::<Journal>()
    {
        journal.page_in_entry(index, from);
    }
}

fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let index = index_of(args)?;
    read(ctx, args, Reply::null, |entry, reply| {
        let journal: &Journal = boxed(entry).ok_or(CmdError::WrongType)?;
        match journal.entries.get(index) {
            Some(entry) => reply.bulk(entry.text.as_ref().expect("the plan has paged it in")),
            None => reply.null(),
        }
        Ok(())
    })
}

static MODULE: Module = Module {
    name: "journal",
    version: 10_000,
    types: &[&JOURNAL],
    families: &[COMMANDS],
    state: None,
};

fn backends() -> Backends {
    let backends = Backends::default().with_module(&MODULE);
    backends.expect("no other module has this name")
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> ExitCode {
    dovetail_server::main_with(std::env::args_os(), backends())
}

#[cfg(test)]
mod tests {
    use dovetail_engine::config::{Config, Permission, Text};
    use dovetail_server::Server;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    /// Sends commands, and returns their replies.
    fn say(server: &Server, commands: &str) -> String {
        let mut socket = TcpStream::connect(server.addresses()[0]).unwrap();
        write!(socket, "{commands}\r\nQUIT\r\n").unwrap();
        let mut replies = String::new();
        socket.read_to_string(&mut replies).unwrap();
        replies
    }

    #[test]
    fn entries_are_paged_out_read_copied_and_saved() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        let mut config = Config::default();
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
        config.network.port = free.unwrap().port();
        config.process.dir = Text::from(folder.to_str().unwrap());
        config.logging.logfile = Text::from(folder.join("log").to_str().unwrap());
        config.tiered.store = "log".into();
        // The keys of each request are spilled before it runs.
        config.tiered.spill_all = true;
        config.security.enable_debug_command = Permission::Yes;
        let server = Server::start_with(config, super::backends()).unwrap();

        let text = |number: usize| format!("entry-{number}-").repeat(200);
        let appends = (0..20).map(|number| format!("JOURNAL.APPEND k {}", text(number)));
        say(&server, &appends.collect::<Vec<_>>().join("\r\n"));
        assert!(say(&server, "JOURNAL.GET k 7").contains(&text(7)));
        assert!(say(&server, "INFO tiered").contains("tiered_pages:20\r"));
        assert!(folder.join("tiered").exists());
        let replies = say(
            &server,
            "COPY k copy\r\nDEBUG RELOAD\r\nJOURNAL.GET copy 3\r\nJOURNAL.GET k 19",
        );
        assert!(
            replies.contains(&text(3)) && replies.contains(&text(19)),
            "{replies}"
        );

        server.stop().unwrap();
    }
}
