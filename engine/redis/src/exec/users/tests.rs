use super::*;

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn user(rules: &str) -> User {
    let mut user = User::new(b"u", 7);
    join_selectors(&words(rules)).unwrap().iter().for_each(|rule| user.apply(rule).unwrap());
    user
}

#[test]
fn rules_allow_what_they_name_and_no_more() {
    for (rules, allowed, denied) in [
        ("+@all ~* -@dangerous +info", "GET k; INFO; AUTH x", "FLUSHALL; CONFIG GET x; KEYS *"),
        ("+client -client|kill +select|0", "CLIENT ID; SELECT 0; HELLO", "client KILL x; SELECT 1; PING"),
        (
            "+@all %R~r* %W~w*",
            "COPY r w; SET w 1; EXISTS r w; SORT r STORE w",
            "COPY w r; SET w 1 GET; EXISTS x; MGET r w",
        ),
        ("(+@all %R~r*) (+@all %W~w*)", "GET r; LPUSH w 1", "COPY r w"),
        (
            "+@all ~a*",
            "SORT a BY nosort; XREAD STREAMS a 0",
            "SORT a GET *; SORT a BY b*; XREAD STREAMS a b 0 0; OBJECT ENCODING b",
        ),
        (
            "+@all &n:*",
            "PUBLISH n:1 x; SSUBSCRIBE n:1; PSUBSCRIBE n:*",
            "SPUBLISH m x; SUBSCRIBE n:1 m; PSUBSCRIBE n:?",
        ),
    ] {
        let user = user(rules);
        allowed.split("; ").for_each(|line| assert!(user.permits(&words(line)), "{rules}: {line}"));
        denied.split("; ").for_each(|line| assert!(!user.permits(&words(line)), "{rules}: {line}"));
    }
}

#[test]
fn any_user_comes_back_from_its_stored_form() {
    let rules = "on,off,nopass,>a,>b,<a,~*,~a),%R~*,%W~*,%R~a),~,resetkeys,&*,&c,resetchannels,+@all,-@all,+@read,-@read,+get,-get,\
        +get|k,-client,+client|id,(~a) +get),(),clearselectors,reset,~a\tb,+a\nb";
    let (rules, mut rng) = (rules.split(',').collect::<Vec<_>>(), fastrand::Rng::with_seed(1));
    let mut user = User::new(b"u", 7);
    for _ in 0..20_000 {
        let _may_be_refused = user.apply(rng.choice(&rules).unwrap().as_bytes());
        assert_eq!(User::decode(&user.encode()).as_ref(), Some(&user));
    }
}
