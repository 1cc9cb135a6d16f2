#!/usr/bin/env bash
# Stands for the C++ compiler while compile.sh compiles RocksDB.
#
# Most of RocksDB's files include the same few hundred headers, and reading those takes longer than
# compiling what a file itself says. So this compiles 16 files at a time as if they were one: the call
# for the first of them compiles all, the calls for the others write an empty object.
set -euo pipefail

together=16
sources=rocksdb_lib_sources.txt # of the crate librocksdb-sys, whose directory this runs in

arguments=("$@")
others=() source='' object=''
while [ $# -gt 0 ]; do
    case $1 in
        -o) object=$2 && shift ;;
        *.cc) source=$1 ;;
        *) others+=("$1") ;;
    esac
    shift
done

# `build_version.cc` is listed, but the crate compiles another one.
names=$(grep -v '^util/build_version.cc$' "$sources" 2>/dev/null || true)
number=$(grep -nxF -- "${source#rocksdb/}" <<<"$names" | cut -d: -f1 || true)
# A question about the compiler itself, or a file that is not in the list.
[ -n "$source" ] && [ -n "$number" ] || exec clang++ "${arguments[@]}"

if [ $(((number - 1) % together)) -ne 0 ]; then
    exec clang++ -x assembler -c /dev/null -o "$object"
fi
sed -n "$number,$((number + together - 1))s/.*/#include \"&\"/p" <<<"$names" >"$object.cc"
exec clang++ "${others[@]}" -I rocksdb "$object.cc" -o "$object"
