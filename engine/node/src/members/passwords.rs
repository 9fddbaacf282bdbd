//! The passwords of the user `default`, as a node brings them into its cluster.

use net::password::{PASSWORDS_MAX, Password};

use super::command::{PasswordChange, Verdict};
use super::state::Members;
use crate::app::Valid;

impl Members {
    fn passwords(&self) -> Vec<Password> {
        self.setup.passwords().to_vec()
    }

    /// The users and settings, with their version.
    pub(crate) fn valid(&self) -> Valid {
        Valid { version: self.version, setup: self.setup.clone() }
    }

    /// Moves the passwords of an older state, which has no users, from its settings into the setup.
    pub(super) fn migrate_passwords(&mut self) {
        if let Some(words) = self.settings.remove("passwords") {
            let passwords = words.split(' ').filter_map(|word| Password::from_hex(word.as_bytes()));
            self.setup = self.setup.with_passwords(passwords.collect());
        }
    }

    /// Takes a node's own passwords. An offer that arrives late must not bring back a password that an operator has replaced.
    pub(super) fn take_first_passwords(&mut self, add: Vec<Password>) -> Verdict {
        if self.setup.needs_login() {
            return Verdict::Done;
        }
        self.change_passwords(&PasswordChange { add, ..PasswordChange::default() })
    }

    pub(super) fn change_passwords(&mut self, change: &PasswordChange) -> Verdict {
        let mut passwords = if change.clear { Vec::new() } else { self.passwords() };
        passwords.retain(|password| !change.remove.contains(password));
        for password in &change.add {
            if !passwords.contains(password) {
                passwords.push(*password);
            }
        }
        if passwords.len() > PASSWORDS_MAX {
            return Verdict::TooMany;
        }
        self.setup = self.setup.with_passwords(passwords);
        Verdict::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::Command;

    #[test]
    fn passwords_of_an_older_state_become_those_of_default() {
        let mut old = Members::default();
        old.set("passwords".into(), Password::from_bytes([1; 32]).to_string());
        assert_eq!(Members::decode(&old.encode()).unwrap().passwords(), [Password::from_bytes([1; 32])]);
    }

    #[test]
    fn a_late_offer_does_not_bring_a_replaced_password_back() {
        let [own, new] = [100, 101].map(|byte| Password::from_bytes([byte; 32]));
        let mut members = Members::default();
        members.carry_out(1, Command::FirstPasswords(vec![own]));
        assert_eq!(members.passwords(), [own]);
        members.carry_out(
            2,
            Command::Passwords(PasswordChange { clear: true, add: vec![new], remove: Vec::new() }),
        );
        assert_eq!(members.carry_out(3, Command::FirstPasswords(vec![own])), Verdict::Done);
        assert_eq!((members.passwords(), members.version), (vec![new], 2));
    }

    #[test]
    fn two_passwords_may_be_valid_during_a_change() {
        let [old, new] = [100, 101].map(|byte| Password::from_bytes([byte; 32]));
        let mut members = Members::default();
        let mut change = |change: PasswordChange| {
            let verdict = members.carry_out(1, Command::Passwords(change));
            (verdict, members.passwords())
        };
        let add = |password| PasswordChange { add: vec![password], ..PasswordChange::default() };
        assert_eq!(change(add(old)), (Verdict::Done, vec![old]));
        assert_eq!(change(add(new)), (Verdict::Done, vec![old, new]));
        assert_eq!(change(add(new)), (Verdict::Done, vec![old, new]));
        let without_old = PasswordChange { remove: vec![old], ..PasswordChange::default() };
        assert_eq!(change(without_old), (Verdict::Done, vec![new]));
        assert_eq!(change(PasswordChange { clear: true, ..add(old) }), (Verdict::Done, vec![old]));
        let many = (0..PASSWORDS_MAX)
            .map(|number| Password::from_bytes([u8::try_from(number).unwrap(); 32]))
            .collect();
        let many = PasswordChange { add: many, ..PasswordChange::default() };
        assert_eq!(change(many), (Verdict::TooMany, vec![old]));
        assert_eq!(
            change(PasswordChange { clear: true, ..PasswordChange::default() }),
            (Verdict::Done, vec![])
        );
    }
}
