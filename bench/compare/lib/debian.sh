# shellcheck shell=bash
# Unpacks Debian's packages without installing them.

# fetch DIRECTORY SUITE PACKAGE…: does nothing if DIRECTORY is there. An empty SUITE stands for this
# machine's own sources. The package lists are private, so apt's stay as they are and root is not
# needed.
fetch() {
  local directory=$1 suite=$2 partial=$1.partial mirror package
  shift 2
  [ ! -d "$directory" ] || return 0
  local advice="install it yourself as bench/compare/all.sh describes"
  local apt=(apt-get -qq -o "Dir::State::Lists=$partial/lists" -o "Dir::Cache=$partial")
  command -v apt-get >/dev/null || die "cannot fetch $1, as there is no apt-get; $advice"
  say "== fetching $*"
  rm -rf "$partial"
  mkdir -p "$partial/lists/partial"
  # A source that fails may be one that is not needed: the download decides.
  "${apt[@]}" update >"$partial/apt.log" 2>&1 || true
  if [ -n "$suite" ]; then
    # shellcheck disable=SC2016 # apt expands it.
    mirror=$("${apt[@]}" indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
    [ -n "$mirror" ] || die "cannot fetch $1, as apt reaches no mirror of Debian; $advice"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" \
      >"$partial/sources.list"
    apt+=(-o "Dir::Etc::SourceList=$partial/sources.list" -o Dir::Etc::SourceParts=-)
    "${apt[@]}" update >>"$partial/apt.log" 2>&1 || true
  fi
  (cd "$partial" && "${apt[@]}" download "$@" >>apt.log 2>&1) ||
    die "cannot fetch $1; see $partial/apt.log, or $advice"
  for package in "$partial"/*.deb; do dpkg -x "$package" "$partial/files"; done
  mv "$partial/files" "$directory"
  rm -rf "$partial"
}
