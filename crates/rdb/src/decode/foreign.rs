//! Passes over what no [`Value`](crate::Value) can hold.

use std::io::Read;

use super::Input;
use crate::Error;

/// The name of a module's type: nine characters of 6 bits each, above 10 bits of version.
pub(crate) fn module_name(id: u64) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|place| char::from(LETTERS[(id >> (58 - 6 * place) & 63) as usize])).collect()
}

/// Each part that a module writes begins with its type, so it can be passed without the module.
pub(crate) fn pass_module_parts(input: &mut Input<impl Read>) -> Result<(), Error> {
    loop {
        match input.number()? {
            0 => return Ok(()),
            1 | 2 => input.pass_numbers(1)?,
            3 => input.array::<4>().map(drop)?,
            4 => input.array::<8>().map(drop)?,
            5 => input.pass_string()?,
            _ => return Err(Error::Malformed("the data of a module has an unknown part")),
        }
    }
}

pub(crate) fn pass_key_metadata(input: &mut Input<impl Read>) -> Result<(), Error> {
    for _ in 0..input.count()? {
        let _class = input.array::<4>()?;
        pass_module_parts(input)?;
    }
    Ok(())
}

pub(super) fn pass_array(input: &mut Input<impl Read>) -> Result<(), Error> {
    let count = input.count()?;
    let has_insert_position = input.number()? != 0;
    input.pass_numbers(has_insert_position.into())?;
    for _ in 0..count {
        let _index = input.number()?;
        match input.number()? {
            0 | 3 => input.pass_string()?,
            1 | 2 => input.array::<8>().map(drop)?,
            _ => return Err(Error::Malformed("an element of an array has an unknown type")),
        }
    }
    Ok(())
}

/// Passes the idempotent producers of a stream, and tells whether they have any ids.
pub(super) fn pass_producers(input: &mut Input<impl Read>) -> Result<bool, Error> {
    let mut has_ids = false;
    // For how long ids are kept, and how many.
    input.pass_numbers(2)?;
    for _ in 0..input.count()? {
        input.pass_string()?;
        for _ in 0..input.count()? {
            input.pass_string()?;
            input.pass_numbers(2)?;
            has_ids = true;
        }
    }
    // Statistics.
    input.pass_numbers(2).map(|()| has_ids)
}
