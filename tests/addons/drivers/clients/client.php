<?php
// PDO. tests/addons/drivers/programs.py says what a client does.
$options = getenv('UNPREPARED') ? [PDO::PGSQL_ATTR_DISABLE_PREPARES => true] : [];
$link = null;
while (($line = fgets(STDIN)) !== false) {
    try {
        $link ??= new PDO(getenv('ADDRESS'), options: $options);
        $statement = $link->prepare('SELECT attempt(?)');
        $statement->execute([trim($line)]);
        echo 'ok ', $statement->fetchColumn(), "\n";
    } catch (PDOException $error) {
        echo 'error ', json_encode($error->getMessage()), "\n";
        $link = $statement = null;
    }
}
