//! Several targets in one: the first byte of the input selects one.

/// A fuzz target for one machine, or for one type of data.
type Run<T> = fn(&[u8]) -> Result<T, String>;

/// Runs one of `runs` with the rest of `bytes`; the first byte selects it, unless there is only one. So a protocol with
/// several machines needs only one target.
///
/// # Errors
/// The violated property.
pub fn one_of<T: Default>(bytes: &[u8], runs: &[Run<T>]) -> Result<T, String> {
    if let [run] = runs {
        return run(bytes);
    }
    let Some((which, rest)) = bytes.split_first() else { return Ok(T::default()) };
    let which = usize::from(*which).checked_rem(runs.len());
    which.and_then(|which| runs.get(which)).map_or_else(|| Ok(T::default()), |run| run(rest))
}
