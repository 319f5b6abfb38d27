//! The fields inside `files`, `preDeploy`, `routes` and `canary`.

use tepui_fields::{
    Condition::IsWord,
    Type::{self, Boolean, Choice, Command, Integer, Number, Object, Text},
    field,
};

#[rustfmt::skip]
pub(crate) const FILE: Type = Object(&[
    field("path", Text).required()
        .doc("Where the file appears. A relative path is in the sandbox."),
    field("content", Text).required()
        .doc("The file's text. Instead of it, the command line takes `source`, a local file."),
    field("template", Boolean).default("false")
        .doc("Render the text as a template over the task's variables and secrets."),
]);

#[rustfmt::skip]
pub(crate) const PRE_DEPLOY: Type = Object(&[
    field("cmd", Command).if_omitted("the service's command")
        .doc("Shell command. It runs with the service's image, variables, secrets and files."),
]);

#[rustfmt::skip]
pub(crate) const POD_PRE_DEPLOY: Type = Object(&[
    field("cmd", Command).required()
        .doc("Shell command."),
    field("container", Text).if_omitted("the first")
        .doc("The container whose image, variables and resources it runs with."),
]);

#[rustfmt::skip]
pub(crate) const ROUTE: Type = Object(&[
    field("host", Text).required()
        .doc("Host name, such as `shop.example.com` or `*.example.com`."),
    field("path", Text).if_omitted("all paths")
        .doc("Path prefix, such as `/api`."),
    field("port", Choice(IsWord, &Text, &Integer)).if_omitted("the first")
        .doc("A port's name, or its `containerPort`."),
    field("https", Boolean).default("false")
        .doc("Get a [certificate](../run/https.md) for the host, and redirect HTTP to HTTPS."),
]);

#[rustfmt::skip]
pub(crate) const CANARY: Type = Object(&[
    field("instances", Integer).default("1")
        .doc("Number of canaries, up to the service's `instances`."),
    field("weight", Integer).required()
        .doc("Percentage of the balancers' requests that the canaries get together. From 0 to 100."),
    field("promoteAfterSeconds", Integer).if_omitted("wait for `tepui service promote`")
        .doc("Promote the canaries once they have all been up for this long, and have had \
              `minRequests`."),
    field("maxErrorIncrease", Number).if_omitted("5 with `promoteAfterSeconds`, else no limit")
        .doc("Roll back if the canaries' share of 5xx responses exceeds the old version's by more \
              percentage points than this."),
    field("minRequests", Integer).default("100")
        .doc("Requests that the canaries must get before any automatic decision."),
]);
