//! The shapes of JSON feeds, and files that cover several regions.

use super::*;

#[test]
fn entries_are_found_in_any_json_shape() {
    for file in [
        r#"{"2027-01-01": "A", "2027-05-06": "B"}"#,
        r#"{"2027": {"01-01": {"name": "A"}, "05-06": {"name": "B"}}}"#,
        r#"{"A": {"datum": "2027-01-01"}, "B": {"datum": "2027-05-06"}}"#,
        r#"{"meta": {"date": "2026-01-01"}, "response": {"holidays": [
            {"name": "A", "date": {"iso": "2027-01-01"}, "type": ["National holiday"]},
            {"name": "C", "date": {"iso": "2027-02-02"}, "type": ["Observance"]},
            {"name": "B", "date": {"iso": "2027-05-06"}, "type": ["National holiday"]}]}}"#,
        r#"[{"name": "A", "dates": ["2027-01-01"]}, {"name": "B", "dates": [[2027, 5, 6]]}]"#,
        r#"[{"name": [{"language": "EN", "text": "A"}], "startDate": "2027-01-01", "endDate": "2027-01-01"},
            {"name": [{"language": "EN", "text": "B"}], "startDate": "2027-05-06", "endDate": "2027-05-06"}]"#,
        r#"{"vevent": [
            {"summary": "A", "dtstart": ["20270101", {"value": "DATE"}], "dtend": ["20270102"]},
            {"summary": "B", "dtstart": ["20270506", {"value": "DATE"}], "dtend": ["20270507"]}]}"#,
        "{\"title\": \"A\", \"date\": \"2027-01-01\"}\n{\"title\": \"B\", \"date\": \"2027-05-06\"}",
        "year,month,day,name\n2027,1,1,A\n2027,5,6,B",
    ] {
        assert_eq!(read(file), "2027-01-01 2027-05-06", "{file}");
        let names = parse(file.as_bytes(), &options(""), TODAY).unwrap().names();
        assert_eq!(Vec::from_iter(names.into_values()), ["A", "B"], "{file}");
    }
}

#[test]
fn the_key_of_a_list_says_what_its_days_are() {
    let file = r#"{"holidays": ["2027-10-01"], "makeUpWorkdays": {"2027-10-09": "A"},
        "half_days": ["2027-12-24"], "range_max": "2027-12-31"}"#;
    assert_eq!(read(file), "2027-10-01 +2027-10-09");
    let file = r#"{"holidays": ["2027-10-01"], "paydays": ["2027-10-25"]}"#;
    assert_has(read(file), "\"paydays\"; choose with --region");
    assert_has(
        read(r#"{"2027-10-01": true, "2027-10-09": false}"#),
        "--kind-column",
    );
    assert_has(read(r#"["2027-10-01", "soon"]"#), "entry 2");
    assert_has(
        read(r#"{"dates": ["12-25"], "weekdays": ["SUN"]}"#),
        "--file",
    );
}

#[test]
fn regions_are_merged_only_on_request() {
    let divisions = r#"{
        "north": {"division": "north", "events": [{"title": "A", "date": "2027-01-01", "bunting": true},
            {"title": "B", "date": "2027-01-02", "bunting": false}]},
        "south": {"division": "south", "events": [{"title": "A", "date": "2027-01-01", "bunting": true},
            {"title": "C", "date": "2027-01-03", "bunting": true}]}}"#;
    let counties = r#"[
        {"date": "2027-01-01", "countryCode": "XX", "global": true, "counties": null},
        {"date": "2027-01-02", "countryCode": "XX", "global": false, "counties": ["XX-North", "XX-W"]},
        {"date": "2027-01-03", "countryCode": "XX", "global": false, "counties": ["XX-South"]}]"#;
    let items = r#"[{"code": "north", "holidays": [{"date": "2027-01-01"}, {"date": "2027-01-02"}]},
        {"code": "south", "holidays": [{"date": "2027-01-03"}]}]"#;
    let table = "date,name,state_code\n2027-01-01,A,All\n2027-01-02,B,North\n2027-01-03,C,South";
    let locations = ics(&[
        "DTSTART:20270101",
        "DTSTART:20270102|LOCATION:West\\, North",
        "DTSTART:20270103|LOCATION:South",
    ]);
    let google = ics(&[
        "UID:1@google.com|DTSTART:20270101|DESCRIPTION:Public holiday",
        "UID:2@google.com|DTSTART:20270102|DESCRIPTION:Public holiday in West\\, North",
        "UID:3@google.com|DTSTART:20270103|DESCRIPTION:Public holiday in South",
    ]);
    for file in [divisions, counties, items, table, &locations, &google] {
        assert_has(read(file), "choose with --region");
        assert_eq!(
            read_with(file, "region=north"),
            "2027-01-01 2027-01-02",
            "{file}"
        );
        assert_has(read_with(file, "region=all"), "2027-01-03");
        assert_has(read_with(file, "region=east"), "found \"east\"");
    }
    assert_eq!(read_with(counties, "region=national"), "2027-01-01");
    assert_has(
        read_with(divisions, "region=national"),
        "choose with --region",
    );
}

#[test]
fn regions_under_an_unknown_heading_are_suspected() {
    let rows = ["aa", "bb", "cc"]
        .map(|site| format!("2027-01-01,New Year,{site}\n2027-05-01,May,{site}\n"));
    let file = format!("date,name,site\n{}2027-06-01,Fair,cc", rows.concat());
    assert_has(remarks(&file, ""), "--region-column");
    assert_has(read_with(&file, "region=aa"), "--region-column");
    assert_eq!(
        read_with(&file, "region-column=site;region=aa"),
        "2027-01-01 2027-05-01"
    );
}
