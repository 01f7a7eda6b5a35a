//! Our changes to Lua: each string gets two hashes, which both cover all of its bytes.
//!
//! Stock Lua hashes at most 32 bytes of a string, so similar strings collide, and creating many takes quadratic time.
//!
//! - `hash` finds a string in the string table. Scripts cannot observe it, so it comes from a fast function in `sys`.
//! - `keyhash` places a string in a table, and so decides the order of `pairs` and `cjson.encode`. As in Redis, it is
//!   Lua's own function over all bytes. That is slow, so it is computed when the string first becomes a key.

use crate::Result;
use std::fs;
use std::path::Path;

/// Replaces the text `old`, which must occur exactly once in `file`.
struct Edit {
    file: &'static str,
    old: &'static str,
    new: &'static str,
}

const EDITS: &[Edit] = &[
    // The key hash takes half of the length's room, so strings do not grow. `sys` keeps them short enough for that.
    Edit {
        file: "lobject.h",
        old: "unsigned int hash;\n    size_t len;",
        new: "unsigned int hash;\n    unsigned int keyhash, len;",
    },
    // A key hash of 0 means "not computed yet". A computed one has its highest bit set, which no table is large enough to use.
    Edit {
        file: "lstring.c",
        old: "ts->tsv.hash = h;",
        new: "ts->tsv.hash = h; ts->tsv.keyhash = 0;",
    },
    // Lua's hashing loop leaves the function that creates strings, and becomes a function of its own.
    Edit {
        file: "lstring.c",
        old: "TString *luaS_newlstr (lua_State *L, const char *str, size_t l) {\n  GCObject *o;",
        new: "LUAI_FUNC void luaS_keyhash (TString *key) {
  const char *str = getstr(key);
  size_t l = key->tsv.len;",
    },
    Edit {
        file: "lstring.c",
        old: "size_t step = (l>>5)+1;",
        new: "const size_t step = 1;",
    },
    Edit {
        file: "lstring.c",
        old: "  for (o = G(L)->strt.hash[",
        new: "  key->tsv.keyhash = h | 0x80000000u;
}

extern unsigned int dovetail_lua_string_hash (const char *str, size_t l);

TString *luaS_newlstr (lua_State *L, const char *str, size_t l) {
  GCObject *o;
  unsigned int h = dovetail_lua_string_hash(str, l);
  for (o = G(L)->strt.hash[",
    },
    // Strings of one length often have a long common prefix, so their hashes are compared first.
    Edit {
        file: "lstring.c",
        old: "if (ts->tsv.len == l &&",
        new: "if (ts->tsv.hash == h && ts->tsv.len == l &&",
    },
    // A lookup needs no check: a string without a key hash is in no table, so it may search the wrong place.
    Edit {
        file: "ltable.c",
        old: "#define hashstr(t,str)  hashpow2(t, (str)->tsv.hash)",
        new: "LUAI_FUNC void luaS_keyhash (TString *key);
#define hashstr(t,str)  hashpow2(t, (str)->tsv.keyhash)",
    },
    // Each new key of a table gets its place from this line of `mainposition`.
    Edit {
        file: "ltable.c",
        old: "return hashstr(t, rawtsvalue(key));",
        new: "if (rawtsvalue(key)->tsv.keyhash == 0) luaS_keyhash(rawtsvalue(key));
      return hashstr(t, rawtsvalue(key));",
    },
    // Most keys are names, of globals or of fields. They skip the dispatch on the type of the key.
    Edit {
        file: "lvm.c",
        old: "*res = luaH_get(h, key);",
        new: "*res = ttisstring(key) ? luaH_getstr(h, rawtsvalue(key)) : luaH_get(h, key);",
    },
];

/// Changes the sources in `folder`. Fails if they are not the ones for which the changes were written.
pub(crate) fn apply(folder: &Path) -> Result<()> {
    for Edit { file, old, new } in EDITS {
        let path = folder.join(file);
        let source = fs::read_to_string(&path).map_err(|error| format!("{file}: {error}"))?;

        let count = source.matches(old).count();
        if count != 1 {
            let complaint = format!(
                "our patch does not fit this version of lua-src: {file} has {old:?} {count} times instead of once. \
                 Use the version in Dovetail's Cargo.lock, or adapt engine/lua/build/patch.rs"
            );
            return Err(complaint.into());
        }
        fs::write(&path, source.replace(old, new))?;
    }
    Ok(())
}
