//! Paths of errors, put together from the inside out while an error travels up, so that
//! nothing is paid for when there is no error.

/// Puts the name of a field in front of `path`.
pub(crate) fn prepend_field(path: &mut String, field: &str) {
    if !path.is_empty() && !path.starts_with('[') {
        path.insert(0, '.');
    }
    path.insert_str(0, field);
}

/// Puts the index of an element in front of `path`.
pub(crate) fn prepend_index(path: &mut String, index: usize) {
    prepend_field(path, &format!("[{index}]"));
}

/// Puts the key of a map's entry in front of `path`.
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
