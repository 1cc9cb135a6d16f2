//! Renders emails.

use lettre::Message;
use lettre::message::header::{HeaderName, HeaderValue};
use lettre::message::{Mailbox, MultiPart, SinglePart};
use minijinja::{Environment, context};

use crate::database::notifications::DueSearch;
use crate::database::outbox::Email;
use crate::render::select::Selection;
use crate::users::saved::{EventKind, SavedSearch};

/// A failure to render an email.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ComposeError {
    #[error("cannot render the email template: {0}")]
    Template(#[from] minijinja::Error),
    #[error("cannot build the email: {0}")]
    Email(String),
}

/// The settings and templates for rendering.
pub(crate) struct Composer {
    /// The sender of alerts.
    pub(crate) from: Mailbox,
    /// The sender of sign-in links and confirmations, which are not subscription mail.
    pub(crate) account_from: Mailbox,
    /// The base URL of confirmation and unsubscribe links.
    pub(crate) public_url: String,
    /// The URL template of a listing's page, containing `{id}`.
    pub(crate) listing_page: Option<String>,
    /// Whether alerts link to the provider's photos.
    pub(crate) with_pictures: bool,
    /// The notice below the listings of every alert. It may be empty.
    pub(crate) disclaimer: String,
    pub(crate) templates: Environment<'static>,
}

/// Compiles the built-in templates. Those named `*.html` escape their values.
pub(crate) fn templates() -> Result<Environment<'static>, minijinja::Error> {
    let mut templates = Environment::new();
    templates.add_template("alert.html", include_str!("templates/alert.html"))?;
    templates.add_template("alert.txt", include_str!("templates/alert.txt"))?;
    templates.add_template("confirm.txt", include_str!("templates/confirm.txt"))?;
    templates.add_template("invitation.txt", include_str!("templates/invitation.txt"))?;
    templates.add_template("page.html", include_str!("templates/page.html"))?;
    templates.add_template("sign-in.txt", include_str!("templates/sign-in.txt"))?;
    Ok(templates)
}

/// Returns the number of listings that an alert shows or counts.
///
/// Only the subject records it. In every release, the subject starts with that number unless the
/// alert has one listing.
pub(crate) fn total(alert: &Email) -> usize {
    alert.subject.split(' ').next().and_then(|count| count.parse().ok()).unwrap_or(1)
}

impl Composer {
    /// Returns the URL of a photo in an email. A copied photo is on the host of the listing page.
    fn picture(&self, url: String) -> Option<String> {
        if !self.with_pictures || !url.starts_with('/') {
            return self.with_pictures.then_some(url);
        }
        let (scheme, rest) = self.listing_page.as_ref()?.split_once("://")?;
        Some(format!("{scheme}://{}{url}", rest.split(['/', '?', '#']).next()?))
    }

    /// Returns what the outbox stores for a due search, if it has anything to send. The message is
    /// rendered only when it is sent, because it must show the listings as they are then.
    pub(crate) fn draft(&self, due: &DueSearch) -> Option<Email> {
        let saved = &due.saved;
        let listings = due.pending();
        if listings.is_empty() || due.is_suppressed || !saved.is_active() {
            return None;
        }
        let draft = Email {
            to: saved.email.clone(),
            subject: format!("{} listings", listings.len() as u64 + due.overflow),
            listings,
            is_unrecorded: true,
            message_id: self.message_id(),
            text: self.link("u", saved),
            ..Email::default()
        };
        Some(draft.sent_by(saved))
    }

    /// Renders the alert for a selection that is not empty, under the `message_id` of its draft.
    pub(crate) fn alert(
        &self,
        saved: &SavedSearch,
        selection: Selection,
        message_id: &str,
    ) -> Result<Email, ComposeError> {
        let Selection { mut cards, mut listed, shown, more, unchecked, also_matching, .. } =
            selection;
        listed.extend(selection.unread);
        for card in &mut cards {
            let id = platbook_http::encode(&card.id);
            card.page = self.listing_page.as_ref().map(|page| page.replace("{id}", &id));
            card.picture = card.picture.take().and_then(|url| self.picture(url));
        }
        // The sort is stable, so the homes without a valuation keep their order, after the others.
        cards.sort_by_key(|card| std::cmp::Reverse(card.percent_below));
        let count = cards.len() + more;
        let are_opportunities = cards.iter().all(|card| card.is_bargain)
            && listed.iter().all(|(_, event)| event.kind == EventKind::Opportunity);
        let noun = if are_opportunities { "opportunities" } else { "updates" };
        let subject = match &cards[..] {
            [home] if count == 1 => {
                // Mail rules can rely on the beginning of the subject.
                let gap = home.gap.as_ref().map(|gap| format!(" ({gap})")).unwrap_or_default();
                format!("{}: {}, {}{gap}", home.headline, home.price, home.address)
            }
            _ => format!("{count} {noun} for your search: {}", saved.name),
        };
        let unsubscribe = self.link("u", saved);
        let disclaimer: Vec<&str> = self.disclaimer.trim().lines().collect();
        let parts = context! {
            subject => subject.clone(),
            homes => minijinja::value::Serde(&cards),
            more,
            unchecked,
            notice => cards.iter().find_map(|card| card.notice.clone()),
            disclaimer => minijinja::value::Serde(&disclaimer),
            search => saved.name.clone(),
            others => minijinja::value::Serde(&also_matching),
            unsubscribe => unsubscribe.clone(),
        };
        let text = self.templates.get_template("alert.txt")?.render(&parts)?;
        let html = self.templates.get_template("alert.html")?.render(&parts)?;
        let headers = [
            ("List-Id", self.list_id(saved)),
            ("List-Unsubscribe", format!("<{unsubscribe}>")),
            ("List-Unsubscribe-Post", "List-Unsubscribe=One-Click".to_string()),
        ];
        let body = MultiPart::alternative_plain_html(text.clone(), html);
        let email = self.build(&saved.email, subject, Some(message_id), &headers, text, body)?;
        Ok(Email { listings: listed, shown, ..email.sent_by(saved) })
    }

    /// Renders the email that asks a recipient to confirm the subscription.
    pub(crate) fn confirmation(&self, saved: &SavedSearch) -> Result<Email, ComposeError> {
        let parts = context! { search => saved.name.clone(), page => self.link("c", saved) };
        let text = self.templates.get_template("confirm.txt")?.render(&parts)?;
        let subject = "Confirm your listing alerts".to_string();
        let body = MultiPart::mixed().singlepart(SinglePart::plain(text.clone()));
        Ok(self.build(&saved.email, subject, None, &[], text, body)?.sent_by(saved))
    }

    /// Renders the email that contains a new member's first sign-in link.
    pub(crate) fn invitation(
        &self,
        to: &str,
        page: &str,
        inviter: &str,
        days: u64,
    ) -> Result<Email, ComposeError> {
        let template = self.templates.get_template("invitation.txt")?;
        let text = template.render(context! { page, inviter, days })?;
        let body = MultiPart::mixed().singlepart(SinglePart::plain(text.clone()));
        self.build(to, "Your invitation to Platbook".to_string(), None, &[], text, body)
    }

    /// Renders the email that contains a sign-in link.
    pub(crate) fn sign_in(
        &self,
        to: &str,
        page: &str,
        minutes: u64,
    ) -> Result<Email, ComposeError> {
        let template = self.templates.get_template("sign-in.txt")?;
        let text = template.render(context! { page, minutes })?;
        let body = MultiPart::mixed().singlepart(SinglePart::plain(text.clone()));
        self.build(to, "Your sign-in link".to_string(), None, &[], text, body)
    }

    fn message_id(&self) -> String {
        format!("<{:032x}@{}>", rand::random::<u128>(), self.from.email.domain())
    }

    /// Renders a back end's notice. Its recipient and `key` determine the `Message-ID`.
    pub(crate) fn notice(
        &self,
        to: &str,
        subject: String,
        text: String,
        key: &str,
    ) -> Result<Email, ComposeError> {
        let hash = blake3::hash(format!("{to} {key}").as_bytes()).to_hex();
        let id = format!("<{}@{}>", &hash[..32], self.from.email.domain());
        let body = MultiPart::mixed().singlepart(SinglePart::plain(text.clone()));
        self.build(to, subject, Some(&id), &[], text, body)
    }

    /// Names a search as a mailing list (RFC 2919). Its link is hashed, because it is a secret.
    fn list_id(&self, saved: &SavedSearch) -> String {
        let hash = blake3::hash(saved.link.as_bytes()).to_hex();
        format!("<{}.alerts.{}>", &hash[..16], self.from.email.domain())
    }

    fn link(&self, kind: &str, saved: &SavedSearch) -> String {
        format!("{}/{kind}/{}", self.public_url, saved.link)
    }

    fn build(
        &self,
        to: &str,
        subject: String,
        message_id: Option<&str>,
        headers: &[(&'static str, String)],
        text: String,
        body: MultiPart,
    ) -> Result<Email, ComposeError> {
        let failed = |error: &dyn std::fmt::Display| ComposeError::Email(error.to_string());
        // A line break in the subject would start a new header.
        let subject: String =
            subject.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        let id = message_id.map_or_else(|| self.message_id(), str::to_string);
        let address = to.parse().map_err(|error: lettre::address::AddressError| failed(&error))?;
        // Only subscription mail has list headers.
        let from = if headers.is_empty() { &self.account_from } else { &self.from };
        let mut message = Message::builder()
            .from(from.clone())
            .to(Mailbox::new(None, address))
            .subject(subject.clone())
            .message_id(Some(id.clone()));
        for (name, value) in headers {
            let name = HeaderName::new_from_ascii_str(name);
            message = message.raw_header(HeaderValue::new(name, value.clone()));
        }
        let message = message.multipart(body).map_err(|error| failed(&error))?;
        let message = String::from_utf8(message.formatted()).map_err(|error| failed(&error))?;
        let message = normalize_line_endings(&message);
        Ok(Email { to: to.to_string(), subject, message_id: id, text, message, ..Email::default() })
    }
}

/// Normalizes all line endings to CRLF.
///
/// Some servers treat a bare CR or LF as a line ending. A dot between two of them would end the
/// message early, and the remaining text would run as SMTP commands.
fn normalize_line_endings(message: &str) -> String {
    message.replace("\r\n", "\n").replace('\r', "\n").replace('\n', "\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::notification::Notification;
    use crate::render::card::Card;

    const HOME: &str = r#"{"ListPrice":5,"ListOfficeName":"A & <B>","AttributionContact":"555-01",
        "Media":[{"MediaURL":"https://img.example/front.jpg"}]}"#;

    fn composer(with_pictures: bool, disclaimer: &str) -> Composer {
        Composer {
            from: "a@b.c".parse().unwrap(),
            account_from: "account@b.c".parse().unwrap(),
            public_url: "https://alerts.example".to_string(),
            listing_page: None,
            with_pictures,
            disclaimer: disclaimer.to_string(),
            templates: templates().unwrap(),
        }
    }

    /// Renders an alert about [`HOME`] that counts `more` further listings.
    fn alert(with_pictures: bool, disclaimer: &str, more: usize) -> Email {
        let composer = composer(with_pictures, disclaimer);
        let saved = SavedSearch::parse("ada", "7 homes", br#"{"zip":"98103","email":"a@b.c"}"#);
        let event = Notification::new(EventKind::New, 0);
        let body = HOME.as_bytes();
        let cards = vec![Card::new("A1", &event, &platbook_listing::read(body), body, None)];
        let listed = vec![("A1".to_string(), event)];
        let also_matching = vec!["<two>".to_string(), "three".to_string()];
        let selection = Selection { cards, listed, more, also_matching, ..Selection::default() };
        composer.alert(&saved.unwrap(), selection, "<1@b.c>").unwrap()
    }

    /// Returns the message without the soft line breaks of its transfer encoding.
    fn unfolded(email: &Email) -> String {
        email.message.replace("=\r\n", "")
    }

    #[test]
    fn a_photo_is_linked_only_if_pictures_are_enabled() {
        for with_pictures in [false, true] {
            let message = unfolded(&alert(with_pictures, "", 0));
            assert_eq!(message.contains("img.example"), with_pictures, "{message}");
        }
    }

    #[test]
    fn an_alert_names_its_list_and_a_sign_in_link_has_another_sender() {
        let alert = alert(false, "", 0).message;
        let list = alert.lines().find(|line| line.starts_with("List-Id: <")).unwrap();
        assert!(list.ends_with(".alerts.b.c>") && alert.contains("From: a@b.c"), "{alert}");
        let link = composer(false, "").sign_in("x@b.c", "https://a", 15).unwrap().message;
        assert!(link.contains("From: account@b.c") && !link.contains("List-"), "{link}");
    }

    #[test]
    fn the_subject_records_the_number_of_listings() {
        assert_eq!([0, 2_099].map(|more| total(&alert(false, "", more))), [1, 2_100]);
    }

    #[test]
    fn both_parts_have_the_brokerage_and_the_disclaimer_as_text() {
        let email = alert(false, "<i>Reliable\r\n{{ more }}\n", 2);
        let end = "Listed by A & <B> · 555-01\n\nAnd 2 more.\n<i>Reliable\n{{ more }}\n\nYou are";
        assert!(email.text.contains(end), "{}", email.text);
        for html in ["Listed by A &amp; &lt;B&gt;", "&lt;i&gt;Reliable<br>{{ more }}</p>"] {
            assert!(unfolded(&email).contains(html), "{}", email.message);
        }
    }

    #[test]
    fn both_parts_name_the_other_searches_as_text() {
        let email = alert(false, "", 0);
        let end = "\n\nAlso matched: \"<two>\", \"three\". The link above stops only \"7 homes\".";
        assert!(email.text.ends_with(end), "{}", email.text);
        assert!(unfolded(&email).contains("&lt;two&gt;"), "{}", email.message);
    }

    #[test]
    fn a_dot_between_bare_line_endings_does_not_end_the_message() {
        let text = "a home\r.\rRSET\n.\nRSET";
        // lettre encodes a bare CR in a body, but the normalization does not rely on that.
        let written = String::from_utf8(SinglePart::plain(text.to_string()).formatted()).unwrap();
        let message = normalize_line_endings(&(written + text));
        assert!(message.split("\r\n").all(|line| !line.contains(['\r', '\n'])), "{message:?}");
        assert!(message.contains("a home\r\n.\r\nRSET\r\n.\r\nRSET"), "{message:?}");
    }
}
