//! A cluster whose hosts have joined, as its users see it: by the hosts' names, and from a laptop.

mod laptop;
mod names;
mod site;
