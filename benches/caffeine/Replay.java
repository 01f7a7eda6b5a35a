// Replays a trace through Caffeine, and prints the mean hit ratio in percent for each cache size. compare.py runs it.
//
// Arguments: the number of runs, and the cache sizes in entries. The standard input has one number per line.

import com.github.benmanes.caffeine.cache.Cache;
import com.github.benmanes.caffeine.cache.Caffeine;
import java.io.BufferedReader;
import java.io.InputStreamReader;

class Replay {
    public static void main(String[] arguments) {
        var input = new BufferedReader(new InputStreamReader(System.in));
        Long[] keys = input.lines().map(Long::valueOf).toArray(Long[]::new);
        int runs = Integer.parseInt(arguments[0]);

        for (int at = 1; at < arguments.length; at++) {
            long hits = 0;
            for (int run = 0; run < runs; run++) {
                hits += hits(keys, Integer.parseInt(arguments[at]));
            }
            System.out.println(100.0 * hits / runs / keys.length);
        }
    }

    static long hits(Long[] keys, int entries) {
        // By default another thread evicts, and the cache exceeds its size until that thread has caught up.
        // Without an initial capacity, Caffeine counts no requests until it is half full, which costs hits on short traces.
        Cache<Long, Long> cache =
                Caffeine.newBuilder().executor(Runnable::run).initialCapacity(entries).maximumSize(entries).build();
        long hits = 0;
        for (Long key : keys) {
            if (cache.getIfPresent(key) == null) {
                cache.put(key, key);
            } else {
                hits++;
            }
        }
        return hits;
    }
}
