//! Access control and connection limits, tested against real processes.
//!
//! `routes.txt` lists every route of every service with its access policy. `matrix` calls each
//! route with every kind of credential, and `scan` ensures that the table matches the source code.
//! `visibility` checks the content of the console's responses, and `streams` its connection limits.
//! `privilege` checks the generated identities, and what a change of the access file ends.
//! `members` calls the console of a `firm` as a stranger and as a removed member.

mod firm;
mod matrix;
mod members;
mod privilege;
mod scan;
mod site;
mod streams;
mod visibility;

pub(crate) use self::site::read_until;
