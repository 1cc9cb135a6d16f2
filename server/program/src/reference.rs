//! Renders a program's sections of the CLI and configuration references from its flags.

use clap::{Arg, Command};

use crate::settings::is_program;

/// Renders the usage and arguments of every command.
pub(crate) fn commands(program: &Command) -> String {
    let mut page = String::new();
    for (path, command) in flatten(program, program.get_name().replacen('-', " ", 1)) {
        let about = command.get_long_about().or(command.get_about()).cloned().unwrap_or_default();
        let usage = command.clone().bin_name(&path).render_usage();
        page += &format!("\n## {path}\n\n{about}\n\n```text\n{usage}\n```\n");
        let rows: String = arguments(&path, command).map(argument_row).collect();
        if !rows.is_empty() {
            page += &format!("\n| Argument | Default | Description |\n|---|---|---|\n{rows}");
        }
    }
    page
}

/// Renders the configuration table of every command.
pub(crate) fn keys(program: &Command) -> String {
    let mut page = String::new();
    for (path, command) in flatten(program, program.get_name().replacen('-', " ", 1)) {
        let rows: String = arguments(&path, command).filter_map(key_row).collect();
        if rows.is_empty() {
            continue;
        }
        let title = match path.split_once(' ') {
            Some((_, table)) => format!("`[{}]`", table.replace(' ', ".")),
            None => "Top level".to_string(),
        };
        page += &format!("\n## {title}\n\nSee [`{path}`](cli.md#{}).\n", path.replace(' ', "-"));
        page += "\n| Key | Environment variable | Default | Description |\n";
        page += &format!("|---|---|---|---|\n{rows}");
    }
    page
}

/// Lists a command and its visible subcommands. Separate programs document themselves.
fn flatten(command: &Command, path: String) -> Vec<(String, &Command)> {
    let mut all = vec![(path.clone(), command)];
    for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set() && !is_program(sub)) {
        all.extend(flatten(sub, format!("{path} {}", sub.get_name())));
    }
    all
}

/// Returns the visible arguments. Flags common to all programs are listed only for `platbook`.
fn arguments<'a>(path: &str, command: &'a Command) -> impl Iterator<Item = &'a Arg> + use<'a> {
    let is_root = !path.contains(' ');
    let is_common = |arg: &Arg| matches!(arg.get_long(), Some("config" | "log" | "log-format"));
    command.get_arguments().filter(move |arg| !arg.is_hide_set() && (is_root || !is_common(arg)))
}

fn argument_row(arg: &Arg) -> String {
    let mut words: Vec<String> = arg.get_short().iter().map(|short| format!("-{short},")).collect();
    words.extend(arg.get_long().map(|long| format!("--{long}")));
    if arg.get_action().takes_values() {
        words.extend(arg.get_value_names().unwrap_or_default().iter().map(ToString::to_string));
    }
    row([code(&words.join(" ")), default(arg), description(arg)])
}

fn description(arg: &Arg) -> String {
    let mut help = arg.get_long_help().or(arg.get_help()).cloned().unwrap_or_default().to_string();
    if arg.get_action().takes_values() {
        let choices = arg.get_possible_values();
        let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
        if !choices.is_empty() {
            help += &format!(" (`{}`)", choices.join("`, `"));
        }
    }
    help
}

fn key_row(arg: &Arg) -> Option<String> {
    let key = arg.get_long().filter(|long| *long != "config")?.replace('-', "_");
    let variable = arg.get_env().unwrap_or_default().to_string_lossy();
    Some(row([code(&key), code(&variable), default(arg), description(arg)]))
}

fn default(arg: &Arg) -> String {
    let values: Vec<_> = arg.get_default_values().iter().map(|v| v.to_string_lossy()).collect();
    code(&values.join(","))
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

fn row<const N: usize>(cells: [String; N]) -> String {
    let cells = cells.map(|cell| cell.replace('|', "\\|").replace('\n', " "));
    format!("| {} |\n", cells.join(" | "))
}
