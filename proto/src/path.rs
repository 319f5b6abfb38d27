//! Field paths for error messages. A path is built from the inside out as the error propagates, so
//! it costs nothing on success.

/// Prepends a field name to `path`.
pub(crate) fn prepend_field(path: &mut String, field: &str) {
    if !path.is_empty() && !path.starts_with('[') {
        path.insert(0, '.');
    }
    path.insert_str(0, field);
}

/// Prepends a list index to `path`.
pub(crate) fn prepend_index(path: &mut String, index: usize) {
    prepend_field(path, &format!("[{index}]"));
}

/// Prepends a map key to `path`.
pub(crate) fn prepend_key(path: &mut String, key: &str) {
    prepend_field(path, &format!("[{key:?}]"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_joined_with_dots_and_brackets() {
        let mut path = String::new();
        prepend_field(&mut path, "value");
        prepend_key(&mut path, "cpus");
        prepend_field(&mut path, "limits");
        prepend_index(&mut path, 1);
        prepend_field(&mut path, "tasks");
        assert_eq!(path, "tasks[1].limits[\"cpus\"].value");
    }
}
