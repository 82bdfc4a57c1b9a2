#!/bin/sh
# make.sh FOLDER: writes the licence notices of all that the program `coracle` contains. The
# Dockerfile and `cargo xtask dist` run it in the root of a clone, after the build.
set -eu
out=$1 here=deploy/notices tools=${CARGO_TARGET_DIR:-target}/tools
version=0.9.3

if [ "$("$tools/bin/cargo-about" --version 2>/dev/null)" != "cargo-about $version" ]; then
    CARGO_PROFILE_RELEASE_OPT_LEVEL=1 CARGO_PROFILE_RELEASE_LTO=off \
        cargo install --locked --force --features cli --root "$tools" "cargo-about@$version"
fi
cargo fetch --locked
mkdir -p "$out"
"$tools/bin/cargo-about" generate --locked --offline --fail --config $here/about.toml \
    --output-file "$out/THIRD-PARTY-NOTICES" $here/notices.hbs

# The Apache License also asks for the files NOTICE, which the tool does not collect.
sed -n 's/^  source: //p' "$out/THIRD-PARTY-NOTICES" | sort -u | while read -r manifest; do
    crate=$(dirname "$manifest")
    [ ! -f "$crate/NOTICE" ] || printf '\nNOTICE of %s:\n\n%s\n' "${crate##*/}" "$(cat "$crate/NOTICE")"
done >"$out/notices"
sed -i '/^  source: /d' "$out/THIRD-PARTY-NOTICES"
cat "$out/notices" >>"$out/THIRD-PARTY-NOTICES"
rm "$out/notices"

# The standard library is linked in too.
cp "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" "$out/RUST-NOTICES.html"
