//! Exercises the calls of the crate that need no router, as an application would.

use std::collections::BTreeSet;
use std::error::Error as StdError;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use platbook_client::admin::{Admin, Page, QuarantinePut};
use platbook_client::answer::{BulkAnswer, Rejection};
use platbook_client::bulk::{Ack, BulkBuilder};
use platbook_client::changes::{
    ChangeOp, ChangesBuilder, Filter, FilterTransition, GapError, ListingSummary, Mirror, Start,
};
use platbook_client::error::{Source, chain};
use platbook_client::group::{Batch, Group, GroupOptions, Handler};
use platbook_client::post::PostRequest;
use platbook_client::write::WriteRequest;
use platbook_client::zip::ZipRead;
use platbook_client::{
    ArgumentError, AttemptError, Bulk, BulkReport, Change, Changes, Client, ClientBuilder, Error,
    Event, Listing, ListingId, Message, Outcome, Problem, Revision, Seq, ShardId, TimeMs, Token,
    UnknownOutcome, Versioned, Write, WriteError, Written, Zip, ZipListings, ZipQuery,
};
use platbook_parser::JsonError;
use platbook_protocol::id::BadListingId;
use platbook_protocol::problem::Code;
use platbook_protocol::zip::BadZip;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Asserts that the given types implement the given traits.
macro_rules! implement {
    ($($type:ty),+ => $($bounds:tt)+) => {{
        fn check<T: $($bounds)+>() {}
        $(check::<$type>();)+
    }};
}

#[test]
fn types_implement_what_services_rely_on() {
    implement!(Client, Admin, Group, ClientBuilder, Bulk, BulkBuilder => Debug + Send + Sync);
    implement!(ZipListings, Changes, Ack => Debug + Send + Unpin + 'static);
    implement!(ZipRead, ChangesBuilder, WriteRequest, PostRequest => Debug + Send + 'static);
    implement!(Client, Admin, Group, BulkBuilder, ChangesBuilder => Clone);

    implement!(ListingId, Zip, Listing, Versioned, Token, Write, Message => Clone + Debug + Eq);
    implement!(Start, ChangeOp, FilterTransition => Clone + Debug + Eq);
    implement!(QuarantinePut, BulkAnswer, Rejection => Clone + Debug + Eq);
    implement!(Problem, Written, Outcome, GapError, BadListingId, BadZip => Clone + Debug + Eq);
    implement!(Page, Event, Change, ListingSummary => Clone + Debug + PartialEq);
    implement!(ZipQuery, Filter, GroupOptions, BulkReport, Mirror<u8>, Batch => Clone + Debug);
    implement!(Page, BulkAnswer, BulkReport, ListingSummary, Filter, GroupOptions => Default);
    implement!(Mirror<Client>, Problem, Start, ZipQuery => Default);
    implement!(FilterTransition, Written, Outcome, Zip => Copy);
    implement!(Outcome, Token, ListingId, Zip => Hash);
    implement!(ListingId, Zip => Ord + Display);
    implement!(Event, Batch, Listing, Token, Message, Write, Mirror<u8> => Send + Sync + 'static);

    implement!(ShardId, Revision, Seq, TimeMs => Copy + Debug + Default + Ord + Hash + Display);
    implement!(ShardId, Revision, Seq, TimeMs => Serialize + DeserializeOwned);
    implement!(Token, ListingSummary => Serialize + DeserializeOwned);
    implement!(BulkAnswer, Rejection, Problem, Written, Outcome => DeserializeOwned);
    implement!(FilterTransition => DeserializeOwned);

    implement!(Error, WriteError, UnknownOutcome => Clone + Send + Sync);
    implement!(AttemptError, ArgumentError => Clone + Send + Sync);
    implement!(Error, WriteError, UnknownOutcome => StdError + 'static);
    implement!(AttemptError, ArgumentError => StdError + 'static);
    implement!(GapError, BadListingId, BadZip, JsonError => StdError + Send + Sync + 'static);

    implement!(ZipListings => Stream<Item = Result<Listing, Error>>);
    implement!(Changes => Stream<Item = Result<Event, Error>>);
    implement!(Ack => Future<Output = Result<(), WriteError>>);
    implement!(WriteRequest => IntoFuture<Output = Result<Written, WriteError>, IntoFuture: Send>);
    implement!(
        PostRequest => IntoFuture<Output = Result<BulkAnswer, WriteError>, IntoFuture: Send>
    );
    implement!(Versioned => Deref<Target = Listing>);
    implement!(Listing => AsRef<[u8]>);
}

#[test]
fn types_are_found_in_their_modules_and_at_the_top() {
    use platbook_client::{
        builder, bulk, changes, client, error, listing, problem, token, write, zip,
    };
    trait Is<T> {}
    impl<T> Is<T> for T {}
    implement!(Client => Is<client::Client>);
    implement!(ClientBuilder => Is<builder::ClientBuilder>);
    implement!(Bulk => Is<bulk::Bulk>);
    implement!(BulkReport => Is<bulk::BulkReport>);
    implement!(Message => Is<bulk::Message>);
    implement!(Change => Is<changes::Change>);
    implement!(Changes => Is<changes::Changes>);
    implement!(Event => Is<changes::Event>);
    implement!(ArgumentError => Is<error::ArgumentError>);
    implement!(AttemptError => Is<error::AttemptError>);
    implement!(Error => Is<error::Error>);
    implement!(UnknownOutcome => Is<error::UnknownOutcome>);
    implement!(WriteError => Is<error::WriteError>);
    implement!(Listing => Is<listing::Listing>);
    implement!(Versioned => Is<listing::Versioned>);
    implement!(Problem => Is<problem::Problem>);
    implement!(Token => Is<token::Token>);
    implement!(Outcome => Is<write::Outcome>);
    implement!(Write => Is<write::Write>);
    implement!(Written => Is<write::Written>);
    implement!(ZipListings => Is<zip::ZipListings>);
    implement!(ZipQuery => Is<zip::ZipQuery>);
    implement!(Source => Is<Arc<dyn StdError + Send + Sync>>);
}

#[test]
fn ids_and_numbers_are_read_and_written() -> Result<(), Box<dyn StdError>> {
    let id: ListingId = "7129300520".parse()?;
    let same = [
        ListingId::try_new("7129300520")?,
        ListingId::try_from("7129300520")?,
        ListingId::try_from("7129300520".to_string())?,
        ListingId::try_from(&"7129300520".to_string())?,
        ListingId::from(&id),
    ];
    assert!(same.iter().all(|same| *same == id && same.as_str() == "7129300520"));
    let wrong = ["", &"x".repeat(256), "a\n"].map(|text| match ListingId::try_new(text) {
        Err(BadListingId::Empty) => 0,
        Err(BadListingId::TooLong { bytes }) => bytes,
        Err(BadListingId::Control { code }) => code as usize,
        Ok(_) => unreachable!("{text:?} is no id"),
    });
    assert_eq!(wrong, [0, 256, 10]);

    let zip: Zip = "98103-1234".parse()?;
    let same = [
        Zip::try_from("98103")?,
        Zip::try_from("98103".to_string())?,
        Zip::try_from(&"98103".to_string())?,
        Zip::from(&zip),
        Zip::normalise(Some(" 98103 ")),
        Zip::try_parse("98103").expect("five digits"),
        Zip::Code(*b"98103"),
    ];
    assert!(same.iter().all(|same| *same == zip && same.as_str().as_bytes() == same.as_bytes()));
    assert_eq!(Zip::normalise(None), Zip::Unknown);
    let BadZip { text } = "9810".parse::<Zip>().expect_err("four digits");
    assert_eq!(text, "9810");

    let numbers = (ShardId(3), Revision(3), Seq(3), TimeMs(3));
    let (shard, revision, seq, time): (u32, u64, u64, u64) =
        (numbers.0.0, numbers.1.0, numbers.2.0, numbers.3.0);
    assert_eq!(numbers, (shard.into(), revision.into(), seq.into(), time.into()));
    assert_eq!(ShardId::SYSTEM, ShardId(0));
    assert_eq!(Revision::at(TimeMs(1)).next(), Revision(65_537));

    let token: Token = serde_json::from_str("\"AbC\"")?;
    assert_eq!((&token, token.as_str()), (&Token::from("AbC"), "AbC"));
    assert_eq!((&token, token.to_string()), (&Token::from("AbC".to_string()), "AbC".to_string()));
    Ok(())
}

#[test]
fn a_client_is_built_with_every_setting() -> Result<(), Box<dyn StdError>> {
    let dir = tempfile::tempdir()?;
    let token = dir.path().join("token");
    std::fs::write(&token, "secret")?;
    let url: String = platbook_client::config::ROUTER.to_string();
    let default: Duration = platbook_client::config::DEADLINE;
    assert_eq!((url.as_str(), default), ("http://127.0.0.1:8080", Duration::from_secs(10)));
    let builder: ClientBuilder = Client::builder("http://127.0.0.1:8080")
        .endpoint("http://127.0.0.2:8080")
        .deadline(Duration::from_secs(5))
        .http1()
        .bearer_token("secret")
        .bearer_token_file(&token);
    let client: Client = builder.build()?;
    let _: Client = client.with_deadline(Duration::from_secs(1));
    let _: Client = Client::new(url)?;
    let wrong = Client::new("ftp://127.0.0.1").expect_err("not HTTP");
    assert!(matches!(wrong, ArgumentError::Url { url, reason } if url != reason));
    let clear = Client::builder("http://router.example").bearer_token("secret").build();
    assert!(matches!(clear, Err(ArgumentError::TokenInTheClear { url }) if url.contains("router")));
    let token = Client::builder("https://router.example").bearer_token("\n").build();
    assert!(matches!(token, Err(ArgumentError::Token)));
    Ok(())
}

#[cfg(feature = "tls")]
#[test]
fn certificates_are_given_as_pem() {
    let builder = Client::builder("https://router.example").trust("none").identity("no", *b"key");
    let ArgumentError::Tls { what, source } = builder.build().expect_err("no certificates") else {
        panic!("another error");
    };
    let (what, source): (&'static str, Source) = (what, source);
    assert!(!what.is_empty() && !source.to_string().is_empty());
}

#[cfg(feature = "clap")]
#[test]
fn a_command_takes_the_flags_of_a_client() -> Result<(), Box<dyn StdError>> {
    use clap::{Args, Command, FromArgMatches};
    use platbook_client::ClientConfig;
    let command = ClientConfig::augment_args(Command::new("service").no_binary_name(true));
    let args = ["--router", "http://127.0.0.1:1", "--deadline-ms", "7", "--http1"];
    let ClientConfig { router, deadline_ms, http1 } =
        ClientConfig::from_arg_matches(&command.try_get_matches_from(args)?)?;
    assert_eq!((router.as_str(), deadline_ms, http1), ("http://127.0.0.1:1", 7, true));
    let _: Client = ClientConfig { router, deadline_ms, http1 }.connect()?;
    let read: ClientConfig = serde_json::from_str(r#"{"deadline_ms":8}"#)?;
    let default = platbook_client::config::ClientConfig::default();
    assert_eq!((read.deadline_ms, &read.router), (8, &default.router));
    Ok(())
}

#[test]
fn a_write_and_a_message_carry_their_time() -> Result<(), ArgumentError> {
    let put: Write = Write::put("a", r#"{"ListPrice":1}"#)?.at(TimeMs(7)).if_match(Revision(9));
    let delete: Write = Write::delete("a".to_string())?.at(TimeMs(7));
    assert_eq!((put.id(), put.sent()), (delete.id(), TimeMs(7)));
    let upsert: Message = Message::upsert(Bytes::from_static(b"{}"))?.at(TimeMs(7));
    let delete: Message = Message::delete(put.id())?;
    assert!(upsert.sent() < delete.sent(), "a message is of now, unless it says when");
    assert!(matches!(Message::upsert("{"), Err(ArgumentError::Json(_))));
    Ok(())
}

#[test]
fn shapes_without_hidden_members_are_built_and_matched() {
    let query = ZipQuery {
        limit: Some(1),
        cursor: Some(String::new()),
        min_price: Some(1),
        max_price: Some(1),
        min_beds: Some(1_u16),
        status: Some(String::new()),
        property_type: Some(String::new()),
        fields: vec![String::new()],
    };
    assert_eq!(query.clone().limit, query.limit);
    let put = QuarantinePut {
        message_id: "m".to_string(),
        code: "bad_json".to_string(),
        detail: String::new(),
        body: Bytes::new(),
        attributes: vec![(String::new(), String::new())],
        sent: TimeMs(1),
    };
    assert_eq!(put, put.clone());
    let rejected = vec![Rejection { line: 2, code: "no_id".to_string(), detail: String::new() }];
    let (applied, unchanged, stale, duplicate, suspect) = (1, 2, 3, 4, 5);
    let busy = vec![1];
    let mut answer = BulkAnswer { applied, unchanged, stale, duplicate, suspect, busy, rejected };
    assert!(answer.covers(17) && !answer.covers(16));
    answer.add_counts(&answer.clone());
    assert_eq!(answer.done(), 30);
    let gap = GapError { shard: ShardId(1), last: Seq(1), found: Seq(3) };
    assert_eq!(chain(&gap), gap.to_string());
}

#[test]
fn lists_of_changes_are_described() {
    let _: Filter = Filter::new().zip("98103").zip(Zip::Unknown).shard(ShardId(1)).min_price(1);
    let filter = Filter::default().max_price(2).status("Active").upserts().deletes();
    let token = Token::from("t");
    let starts = [Start::Beginning, Start::Now, Start::from(&token), Start::from(token.clone())];
    assert_eq!(starts[3], Start::Token(token.clone()));
    let options = GroupOptions::new().from(&token).from_now().filter(filter).history();
    let _: GroupOptions = options.lease_hours(72_u32).lease_bytes(1_u64 << 30);

    let mut mirror: Mirror<usize> = Mirror::new();
    let changed: BTreeSet<Zip> = mirror.apply(&Event::StateBegin, |listing| listing.body().len());
    assert_eq!((changed.len(), mirror.len(), mirror.is_empty()), (0, 0, true));
    let found: Option<&usize> = mirror.get(&"a".parse().expect("an id"));
    assert_eq!(found, None);
    let _: Option<(&ListingId, &usize)> = mirror.zip(Zip::Unknown).next();
    let _: Option<(&ListingId, Zip, &usize)> = mirror.iter().next();
    let _: Option<Zip> = mirror.zips().next();
}

/// A handler that keeps the position with its own effects.
struct Kept(Vec<Token>);

impl Handler for Kept {
    type Error = std::io::Error;

    async fn handle(&mut self, batch: Batch) -> Result<(), std::io::Error> {
        let events: &[Event] = batch.events();
        let changes: Vec<&Change> = batch.changes().collect();
        assert!(changes.len() <= events.len());
        self.0 = vec![batch.token().clone()];
        Ok(())
    }

    async fn positions(&mut self) -> Result<Vec<Token>, std::io::Error> {
        Ok(self.0.clone())
    }
}

#[tokio::test]
async fn a_handler_is_a_type_or_a_closure() {
    fn handler<H: Handler>(handler: H) -> H {
        handler
    }
    let kept = handler(Kept(vec![Token::from("t")])).positions().await.expect("it has one");
    assert_eq!(kept, [Token::from("t")]);
    let mut closure = handler(async |_: Batch| Ok::<(), String>(()));
    assert!(closure.positions().await.expect("a closure keeps none").is_empty());
}

/// Handles each kind of error as an application would.
#[test]
fn errors_are_distinguished_by_type() {
    let source = || -> Source { Arc::new(std::io::Error::other("cut")) };
    let (endpoint, lines) = ("http://127.0.0.1:8080".to_string(), 2_usize);
    let problem = Problem::new(429, "overloaded", "too much in flight");
    assert_eq!(
        (problem.known_code(), problem.is(Code::Overloaded)),
        (Some(Code::Overloaded), true)
    );
    let Problem { status, code, detail, revision, resync, lines: answer, request_id, .. } =
        problem.clone();
    let _: (u16, String, String, Option<Revision>) = (status, code, detail, revision);
    let _: (Option<Token>, BulkAnswer, Option<String>) = (resync, answer, request_id);

    let attempts = [
        AttemptError::Connect { endpoint: endpoint.clone(), source: source() },
        AttemptError::Broken { endpoint: endpoint.clone(), source: source() },
        AttemptError::Late { endpoint },
        AttemptError::BadAnswer { source: source() },
        AttemptError::Unfinished { lines },
        AttemptError::Abandoned,
        AttemptError::Credentials { source: source() },
        AttemptError::Answered(Box::new(problem.clone())),
    ];
    let last = attempts[7].clone();
    assert_eq!(last.problem(), Some(&problem));
    let (deadline, attempts) = (Duration::from_secs(1), 3_u32);
    let errors = [
        (Error::Argument(ArgumentError::Token), false),
        (Error::BadAnswer { source: source() }, false),
        (Error::BrokenStream { source: source() }, true),
        (Error::Unavailable { deadline, attempts, last: last.clone() }, true),
        (Error::Refused(Box::new(problem.clone())), false),
        (Error::from(problem.clone()), false),
    ];
    for (error, retryable) in errors {
        assert_eq!(error.retryable(), retryable, "{error}");
        let write = WriteError::from(error.clone());
        assert_eq!((write.problem(), write.is_unknown()), (error.problem(), false), "{error}");
        assert_eq!(write.retryable(), retryable, "{error}");
    }
    match WriteError::from(UnknownOutcome::new(3, last)) {
        WriteError::NotDone(error) => panic!("{error}"),
        WriteError::Unknown(unknown) => {
            let (last, write): (&AttemptError, Option<&Write>) = (unknown.last(), unknown.write());
            assert_eq!((unknown.attempts(), last.problem(), write), (3, Some(&problem), None));
            assert_eq!(unknown.into_write(), None);
        }
    }
    let serialise = serde_json::from_str::<u8>("x").expect_err("no number");
    let arguments = [
        ArgumentError::from(BadListingId::Empty),
        ArgumentError::from(BadZip { text: String::new() }),
        ArgumentError::Serialise(Arc::new(serialise)),
    ];
    assert!(arguments.map(WriteError::from).iter().all(|error| !error.retryable()));
}
