//! Market pages and rankings: what they cost the store, and that they equal a fresh computation.

mod costs;
mod exactness;
mod relay;
mod site;
