//! Dump files, and the payloads of `RESTORE`. Each input is read as both, with a right checksum.

use std::io::{self, BufReader};

use coracle_rdb::{
    DisputedForm, Entry, Error, Outline, Reader, Record, Value, Version, Writer, payload,
};

use crate::seeds::samples;
use crate::with_bounded_memory;

/// The bound that `RESTORE` would give for the size of a value.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// Memory for a byte of input: LZF makes 88 of it, and two of those can be an element.
const EXPANSION: usize = 88 * 50;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // An auxiliary field, a database, its size, and an expiry.
    let head = b"\xFA\x09redis-ver\x057.2.0\xFE\x01\xFB\x01\x01\xFC\0\0\0\0\0\x02\0\0";
    let forms = |it: &samples::Sample| {
        let content = [&head[..], &samples::keyed(&it.body)].concat();
        [samples::payload(&it.body, it.version), samples::file(&content, it.version)]
    };
    samples::all().iter().flat_map(forms).collect()
}

pub(crate) fn check(input: &[u8]) {
    let input = &mut input.to_vec();
    repair_checksum(input);
    let decode = || payload::decode(input, VALUE_BYTES_MAX);
    if let Ok(value) = with_bounded_memory(input, EXPANSION, decode) {
        let admitted = payload::decode_admitted(input, VALUE_BYTES_MAX, &mut |_| true);
        assert_eq!(admitted.ok().as_ref(), Some(&value));
        check_value(&value);
    }
    let whole = with_bounded_memory(input, EXPANSION, || records(&input[..], input.len())).ok();
    assert_eq!(whole, records(BufReader::with_capacity(3, &input[..]), input.len()).ok());
    if let Some(records) = whole {
        check_export(&records);
    }
}

pub(crate) fn repair_checksum(bytes: &mut Vec<u8>) {
    *bytes = samples::checksummed(&bytes[..bytes.len().saturating_sub(8)]);
}

fn records(source: impl io::BufRead, len: usize) -> Result<Vec<Record>, Error> {
    let (mut reader, mut records) = (Reader::new(source, len as u64)?, Vec::new());
    while let Some(event) = reader.next_entry()? {
        if let Entry::Record(mut record) = event {
            // The version that is exported has no times of fields.
            if let Value::Hash(_, times) = &mut record.value {
                times.clear();
            }
            records.push(record);
        }
    }
    Ok(records)
}

fn check_value(value: &Value) {
    let again = payload::decode(&payload::encode(value), usize::MAX);
    assert_eq!(&again.expect("what was encoded can be decoded"), value);
}

/// What can be imported can be exported, and stays the same.
fn check_export(imported: &[Record]) {
    let (mut file, mut outline) = (Vec::new(), Outline::default());
    imported.iter().for_each(|record| outline.add(record));
    let mut writer = Writer::outlined(&mut file, Version::V11, DisputedForm::New, outline);
    imported.iter().for_each(|record| writer.write(record).expect("the pieces are in order"));
    writer.finish().expect("the last key is complete");
    assert_eq!(records(&file[..], file.len()).expect("the export is valid"), imported);
}
