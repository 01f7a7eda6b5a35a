# Runs the tests of Perl's Redis.pm, which start their own servers.

. "$(dirname "$0")/lib.sh"
cd Redis-*/

for file in t/[0-9]*.t; do
    group "$(basename "$file" .t)" perl -Ilib "$file"
done
