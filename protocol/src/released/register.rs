//! The released [`Register`], as an adapter of [`RegisterState`].

use super::write_key::unpack;
use crate::Revision;
use crate::register::state::{Matched, RegisterState};
use crate::register::{Admission, Admitted, Context, Register, Settled};

impl From<Register> for RegisterState {
    fn from(register: Register) -> RegisterState {
        let Register { upsert, delete, alive, zip, revision, died, old, matched, held } = register;
        let matched = Matched::from_stored(matched.0);
        RegisterState { upsert, delete, alive, zip, revision, died, old, matched, held }
    }
}

impl RegisterState {
    /// Converts the state to the type that released functions return.
    pub fn into_released(self) -> Register {
        let RegisterState { upsert, delete, alive, zip, revision, died, old, matched, held } = self;
        let matched = Revision(Matched::to_stored(matched));
        Register { upsert, delete, alive, zip, revision, died, old, matched, held }
    }
}

impl Register {
    /// Merges a message into the register and returns the decision. The register is unchanged if
    /// the message is too old or its precondition fails.
    pub fn admit(&mut self, admission: Admission, context: &Context) -> Admitted {
        let (admission, tag) = unpack(admission);
        self.change(|state| state.admit(admission, tag, context))
    }

    /// Clears the pending erasures and held body, unless a newer decision has superseded
    /// `revision`.
    pub fn settle(&mut self, revision: Revision) -> Settled {
        self.change(|state| state.settle(revision))
    }

    /// Returns whether no message has been recorded for the ID.
    pub fn is_unknown(&self) -> bool {
        self.upsert.is_none() && self.delete.is_none()
    }

    /// Returns whether the register has pending erasures or a held body.
    pub fn is_unsettled(&self) -> bool {
        self.held || !self.old.is_empty()
    }

    fn change<T>(&mut self, rule: impl FnOnce(&mut RegisterState) -> T) -> T {
        let mut state = RegisterState::from(std::mem::take(self));
        let result = rule(&mut state);
        *self = state.into_released();
        result
    }
}
