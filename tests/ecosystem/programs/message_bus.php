<?php
// Symfony Messenger: workers take messages from a stream. Delays, retries, failed messages, a worker that is killed.
// argv is the port.
declare(strict_types=1);

require_once 'Symfony/Component/EventDispatcher/autoload.php';
require_once 'Symfony/Component/Messenger/autoload.php';

use Psr\Container\ContainerInterface;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Redis\Transport\RedisTransportFactory;
use Symfony\Component\Messenger\EventListener\SendFailedMessageForRetryListener;
use Symfony\Component\Messenger\EventListener\SendFailedMessageToFailureTransportListener;
use Symfony\Component\Messenger\EventListener\StopWorkerOnSigtermSignalListener;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\MessageBus;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Middleware\SendMessageMiddleware;
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\Transport\Sender\SendersLocator;
use Symfony\Component\Messenger\Transport\Serialization\PhpSerializer;
use Symfony\Component\Messenger\Worker;

const PATIENCE_S = 60;
const MESSAGES = 60;
const DELAYED = 5;
const FAILS_TWICE = 10;
const FAILS_ALWAYS = 20;
const KILLS_ITS_FIRST_WORKER = 30;

$port = (int) $argv[1];

final class Resize
{
    public function __construct(public int $picture)
    {
    }
}

final class Services implements ContainerInterface
{
    public function __construct(private array $services)
    {
    }

    public function get(string $id)
    {
        return $this->services[$id];
    }

    public function has(string $id): bool
    {
        return isset($this->services[$id]);
    }
}

function connect(): Redis
{
    $redis = new Redis();
    $redis->connect('127.0.0.1', $GLOBALS['port']);

    return $redis;
}

function transport(string $stream, string $consumer): object
{
    $options = ['consumer' => $consumer, 'delete_after_ack' => true];
    $dsn = "redis://127.0.0.1:{$GLOBALS['port']}/$stream";

    return (new RedisTransportFactory())->createTransport($dsn, $options, new PhpSerializer());
}

function check($got, $want, string $what): void
{
    if ($got !== $want) {
        throw new Exception("$what: got ".json_encode($got).', want '.json_encode($want));
    }
}

function resize(Redis $redis, int $picture): void
{
    $attempt = $redis->hIncrBy('attempts', (string) $picture, 1);
    if ($picture === KILLS_ITS_FIRST_WORKER && $attempt === 1) {
        posix_kill(getmypid(), SIGKILL);
    }
    if ($picture === FAILS_ALWAYS || $picture === FAILS_TWICE && $attempt <= 2) {
        throw new Exception('the disk is full');
    }
    $redis->hIncrBy('done', (string) $picture, 1);
}

// Runs until it gets SIGTERM.
function work(string $name): void
{
    $redis = connect();
    $work = transport('work', $name);
    $handlers = [Resize::class => [fn (Resize $message) => resize($redis, $message->picture)]];
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator($handlers))]);
    $events = new EventDispatcher();
    $retries = new Services(['work' => new MultiplierRetryStrategy(2, 10, 2)]);
    $events->addSubscriber(new SendFailedMessageForRetryListener(new Services(['work' => $work]), $retries));
    $failed = new Services(['work' => transport('failed', $name)]);
    $events->addSubscriber(new SendFailedMessageToFailureTransportListener($failed));
    $events->addSubscriber(new StopWorkerOnSigtermSignalListener());
    (new Worker(['work' => $work], $bus, $events))->run(['sleep' => 5000]);
}

// Starts a process for this worker. It begins with the message that its last process has not acknowledged.
function hire(string $name): int
{
    $child = pcntl_fork();
    if ($child === 0) {
        pcntl_async_signals(true);
        work($name);
        exit(0);
    }

    return $child;
}

function main(): void
{
    $workers = [hire('ann') => 'ann', hire('bob') => 'bob'];
    $redis = connect();
    $senders = new SendersLocator([Resize::class => ['work']], new Services(['work' => transport('work', 'main')]));
    $bus = new MessageBus([new SendMessageMiddleware($senders)]);
    $sent = microtime(true);
    foreach (range(1, MESSAGES) as $picture) {
        $bus->dispatch(new Resize($picture), $picture === DELAYED ? [new DelayStamp(500)] : []);
    }
    $deadline = microtime(true) + PATIENCE_S;
    while ($redis->hLen('done') < MESSAGES - 1 || $redis->xLen('failed') < 1) {
        check(microtime(true) < $deadline, true, 'all messages in time');
        usleep(2000);
        $ended = pcntl_waitpid(-1, $status, WNOHANG);
        if ($ended > 0) {
            check(pcntl_wtermsig($status), SIGKILL, 'how a worker ends');
            $workers[hire($workers[$ended])] = $workers[$ended];
            unset($workers[$ended]);
        }
    }
    check(microtime(true) - $sent >= 0.5, true, 'the delay of a message');
    foreach (array_keys($workers) as $worker) {
        posix_kill($worker, SIGTERM);
        pcntl_waitpid($worker, $status);
        check(pcntl_wexitstatus($status), 0, 'the status of a worker');
    }
    $attempts = array_filter($redis->hGetAll('attempts'), fn ($count) => $count !== '1');
    ksort($attempts);
    check($attempts, [FAILS_TWICE => '3', FAILS_ALWAYS => '3', KILLS_ITS_FIRST_WORKER => '2'], 'repeated attempts');
    check(array_unique($redis->hVals('done')), ['1'], 'how often a message was handled');
    check($redis->xLen('work'), 0, 'messages that are left');
    check($redis->xPending('work', 'symfony')[0], 0, 'messages that are pending');
    $failed = transport('failed', 'main')->get();
    check($failed[0]->getMessage()->picture, FAILS_ALWAYS, 'the failed message');
    echo "all is well\n";
}

main();
