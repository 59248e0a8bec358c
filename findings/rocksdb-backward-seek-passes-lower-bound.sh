#!/usr/bin/env bash
# RocksDB 11.8.1: iterate_lower_bound does not limit the work of a backward seek. If the rows below the bound are in the memtable
# together with the range deletion that covers them, SeekForPrev and SeekToLast visit each of them to find that the bounded range is
# empty. Live rows and rows deleted one by one are not visited, and a flush ends the effect. The program counts key comparisons.
# The output seen is $expected below. Needs micromamba and a C++20 compiler.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet --yes --prefix "$dir/env" --override-channels --channel conda-forge rocksdb=11.8.1 > /dev/null
cat > probe.cc << 'CPP'
#include <rocksdb/db.h>
#include <rocksdb/perf_context.h>

#include <iostream>

using namespace rocksdb;

constexpr uint64_t ROWS = 50000;

void check(const Status& status) {
  if (!status.ok()) throw std::runtime_error(status.ToString());
}

// Every row begins with "a". The iterator is bounded to ["m", "n"), which never held a row.
void seek(DB& db, const std::string& rows) {
  Slice lower("m"), upper("n");
  ReadOptions bounded;
  bounded.iterate_lower_bound = &lower;
  bounded.iterate_upper_bound = &upper;
  for (std::string call : {"SeekForPrev", "SeekToLast"}) {
    std::unique_ptr<Iterator> iterator(db.NewIterator(bounded));
    get_perf_context()->Reset();
    call == "SeekToLast" ? iterator->SeekToLast() : iterator->SeekForPrev("mz");
    uint64_t count = get_perf_context()->user_key_comparison_count;
    check(iterator->Valid() ? Status::Aborted("the range is not empty") : iterator->status());
    std::cerr << count << " comparisons\n";
    std::cout << rows << ", " << call << ": " << (count < 200 ? "under 200" : count > ROWS ? "over 50000" : "between") << "\n";
  }
}

int main() {
  SetPerfLevel(PerfLevel::kEnableCount);
  Options options;
  options.create_if_missing = true;
  for (bool as_range : {false, true}) {
    std::unique_ptr<DB> db;
    check(DB::Open(options, as_range ? "range" : "single", &db));
    for (uint64_t row = 0; row < ROWS; row++) check(db->Put({}, "a" + std::to_string(row), "value"));
    if (as_range) {
      check(db->DeleteRange({}, db->DefaultColumnFamily(), "a", "b"));
      seek(*db, "deleted as a range");
      check(db->Flush({}));
      seek(*db, "deleted as a range and flushed");
    } else {
      seek(*db, "live");
      for (uint64_t row = 0; row < ROWS; row++) check(db->Delete({}, "a" + std::to_string(row)));
      seek(*db, "deleted one by one");
    }
  }
}
CPP
c++ -std=c++20 probe.cc -o probe -Ienv/include -Lenv/lib -Wl,-rpath,"$dir/env/lib" -lrocksdb
expected="live, SeekForPrev: under 200
live, SeekToLast: under 200
deleted one by one, SeekForPrev: under 200
deleted one by one, SeekToLast: under 200
deleted as a range, SeekForPrev: over 50000
deleted as a range, SeekToLast: over 50000
deleted as a range and flushed, SeekForPrev: under 200
deleted as a range and flushed, SeekToLast: under 200"
./probe | tee seen
diff seen - <<< "$expected"
