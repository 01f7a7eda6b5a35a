<?php
// phpredis: one visit of a session. The session's lock lets the visits count one after the other.
session_id($argv[1]);
if (!session_start()) {
    exit(1);
}
$_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
$_SESSION['pages'][] = $argv[2];
echo $_SESSION['visits'], "\n";
session_write_close();
