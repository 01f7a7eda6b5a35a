//! Compares the functions for long texts with those of Lua.

use super::quick_steps;
use crate::tests::result_of;
use dovetail_test_depth::by_depth;

/// With a thousand signs behind its end, a pattern looks too slow for Lua's own functions, and matches the same.
const COMPARISON: &str = r#"
    local items = { 'a', 'b', '.', '%a', '%D', '%s', '%p', '%z', '%%', '[ab]', '[^a]', '[a-c%d]', '[]]', '[a-]', '[%a-z]',
        '[a-%]]', '(', ')', '()', '(a)', '(.-)', '%1', '%2', '%0', '%b()', '%baa', '%f[%w]', '%f[%z]', '^', '$', '*', '+',
        '-', '?', '*', '+', '-', '?', '[', '%f', ']', '%X' }
    local bytes = { 'a', 'a', 'b', 'c', '1', ' ', '(', ')', ']', '-', '^', '%', '\0', '\v', '\200' }
    local replacements = { 'x', '', '%0%1', '<%2>', '%%', 'x%', 7, { a = 'A', b = false, c = {}, [2] = 2 },
        function(a, b) return b or a ~= 'a' and a end }
    local function some(pieces, most)
        local chosen = {}
        for index = 1, math.random(0, most) do chosen[index] = pieces[math.random(#pieces)] end
        return table.concat(chosen)
    end
    local function shown(...)
        local values = { select('#', ...), ... }
        for index = 1, values[1] + 1 do values[index] = type(values[index]) .. ' ' .. tostring(values[index]) end
        return table.concat(values, ', ')
    end
    local function all_matches(text, pattern)
        local found, matches = {}, text:gmatch(pattern)
        for index = 1, #text + 2 do found[index] = shown(matches()) end
        return table.concat(found, '; ')
    end
    math.randomseed(1)
    for round = 1, rounds do
        local text, pattern = some(bytes, 9), some(items, 5) .. (round % 20 == 0 and some({ '%', '%b', '%ba' }, 1) or '')
        local from, replacement = math.random(-3, 11), replacements[math.random(#replacements)]
        local limit = round % 3 == 0 and math.random(-1, 2) or nil
        for name, call in pairs({
            find = function(pattern) return string.find(text, pattern, from) end,
            match = function(pattern) return string.match(text, pattern, from) end,
            gmatch = function(pattern) return all_matches(text, pattern) end,
            gsub = function(pattern) local new, count = string.gsub(text, pattern, replacement, limit) return new, count end,
        }) do
            -- A pattern ends at a zero byte, unless `find` takes it for a plain text.
            if name ~= 'find' or pattern:find('[%^$*+?.([%%-]') then
                local quick, counted = shown(pcall(call, pattern)), shown(pcall(call, pattern .. '\0' .. ('?'):rep(1000)))
                if quick:gsub('user_script:%d+: ', '') ~= counted:gsub('user_script:%d+: ', '') then
                    return ('%s(%q, %q, %d): %s, not %s'):format(name, text, pattern, from, counted, quick)
                end
            end
        end
    end
    return 'the same'
"#;

#[test]
fn random_patterns_match_as_in_lua() {
    assert_eq!(quick_steps(0, &[b'?'; 1000]), None);
    let source = format!("local rounds = {} {COMPARISON}", by_depth(200, 3000));
    assert_eq!(result_of(&source), "$8\r\nthe same\r\n");
}

#[test]
fn a_plain_text_is_found_in_a_long_one() {
    let source = "local text = ('ab'):rep(3000000) .. 'a.c' \
                  return { text:find('a.c', -9, true), text:find('ba', 3), text:find('', 1e9), text:find('bb') == nil }";
    assert_eq!(
        result_of(source),
        "*4\r\n:6000001\r\n:4\r\n:6000004\r\n:1\r\n"
    );
}

#[test]
fn a_long_run_of_a_class_is_matched_whole() {
    let source = "local runs, lens = {}, {} \
                  for len = 1, 1100 do runs[len] = ('a'):rep(len) end \
                  for run in table.concat(runs, ','):gmatch('[^,]+') do lens[#lens + 1] = #run end \
                  for len = 1, 1100 do assert(lens[len] == len) end \
                  return #lens";
    assert_eq!(result_of(source), ":1100\r\n");
}

#[test]
fn errors_with_long_texts_name_the_place_in_the_script() {
    for (call, error) in [
        ("text:find('(')", "unfinished capture"),
        ("text:gmatch('[')()", "malformed pattern (missing ']')"),
        (
            "string.match(text, 'a', {})",
            "bad argument #3 to 'match' (number expected, got table)",
        ),
        (
            "text:gsub('a', true)",
            "bad argument #2 to 'gsub' (string/function/table expected)",
        ),
        (
            "text:gsub('a', { a = true })",
            "invalid replacement value (a boolean)",
        ),
        (
            "bit:band(1)",
            "calling 'band' on bad self (number expected, got table)",
        ),
        (
            "text:rep()",
            "bad argument #1 to 'rep' (number expected, got no value)",
        ),
    ] {
        let source = format!(
            "local text = ('a'):rep(5000000) return {{ ok = select(2, pcall(function()\n{call} end)) }}"
        );
        assert_eq!(result_of(&source), format!("+user_script:2: {error}\r\n"));
    }
}

#[test]
fn lua_gets_shorter_texts_the_more_choices_a_pattern_has() {
    let patterns = ["a", "([a-z]+)", "%w+,", "^(%w+):(%d+)$"];
    for (pattern, longest) in patterns.into_iter().zip([4_194_304, 524_288, 256, 32]) {
        assert!(
            quick_steps(longest, pattern.as_bytes()).is_some(),
            "{pattern}"
        );
        assert!(
            quick_steps(longest + 1, pattern.as_bytes()).is_none(),
            "{pattern}"
        );
    }
}
