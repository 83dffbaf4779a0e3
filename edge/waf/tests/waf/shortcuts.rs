//! What saves time must not change a verdict.

use std::time::Duration;

use atoll_waf::{Limit, Tuning};

use crate::sample::*;
use crate::{ids, own};

const AMPLE: Duration = Duration::from_secs(60);

#[test]
fn a_literal_that_only_a_transformation_reveals_is_found() {
    let rules = own(r#"SecRule ARGS "other" "id:1,deny,t:htmlEntityDecode"
        SecRule ARGS "evil" "id:2,deny,t:htmlEntityDecode,t:cmdLine""#);
    for text in ["EVIL", "e^vil", "&#69;v&quot;il"] {
        assert_eq!(ids(&query(text).judge(&rules)), [2], "{text}");
    }
    // Too many values to memoize.
    let body = format!(r#"[{}"&#69;vil"]"#, r#""&lt;Other","#.repeat(40_000));
    assert_eq!(ids(&post(JSON, body).judge(&rules)), [2]);
}

#[test]
fn a_variable_is_the_same_whether_a_rule_or_a_macro_names_it() {
    let rules = own(r#"SecAction "id:1,setvar:tx.v_b=1"
        SecRule ARGS . "id:2,setvar:tx.v_%{MATCHED_VAR}=+2"
        SecRule TX:/^v_/ . "id:3,setvar:tx.all=%{tx.all}%{MATCHED_VAR}"
        SecRule TX:all "@streq 234" "id:4,deny""#);
    assert_eq!(ids(&get("/?x=c&x=B&x=a&x=C").judge(&rules)), [4]);
}

#[test]
fn a_rule_without_values_ends_the_matches_of_the_rule_before() {
    let rules = own(r#"SecRule ARGS . "id:1"
        SecRule FILES . "id:2"
        SecRule MATCHED_VARS . "id:3,deny""#);
    assert!(!query("a").judge(&rules).blocks);
}

#[test]
fn a_brief_inspection_gives_the_whole_verdict_or_none() {
    let rules = own(r#"SecRule ARGS @detectSQLi "id:1,deny""#);
    // Even where a request that takes too long would pass.
    let except = [Limit::Time.rule()..=Limit::Time.rule()];
    let tuning = Tuning { except: &except, ..Tuning::default() };
    let brief =
        |text: &str, time_max| rules.try_inspect(&query(text).request(), &tuning, time_max).as_ref().map(ids);
    let attack = format!("1' or 1=1 -- {}", "a".repeat(1000));
    assert_eq!(brief("shoes", AMPLE), Some(vec![]));
    assert_eq!(brief(&attack, AMPLE), Some(vec![1]));
    assert_eq!(brief(&attack, Duration::ZERO), None);
    assert_eq!(brief(&"or.".repeat(200), AMPLE), None, "libinjection can't be stopped");
    assert_eq!(brief(&"a".repeat(5000), AMPLE), None, "it is not small");
}

#[test]
fn a_comparison_can_be_read_and_excluded_like_any_rule() {
    let rules = own(r#"SecAction "id:1,setvar:tx.a=7"
        SecRule ARGS . "id:2,ctl:ruleRemoveTargetById=3;TX:a"
        SecRule TX:a "@gt 5" "id:3"
        SecRule MATCHED_VAR_NAME "@streq TX:a" "id:4,deny""#);
    assert!(get("/").judge(&rules).blocks);
    assert!(!query("a").judge(&rules).blocks);
}
