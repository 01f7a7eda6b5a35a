"""Redis OM: models that are stored as JSON documents and hashes, and queries for them. argv is the port."""

import datetime
import sys
from typing import Optional

from redis_om import EmbeddedJsonModel, Field, HashModel, JsonModel, Migrator, NotFoundError, has_redis_json

from checks import check, connect, until

r = connect(int(sys.argv[1]))


class Address(EmbeddedJsonModel):
    city: str
    position: list[float]

    class Meta:
        database = r


class Customer(JsonModel, index=True):
    name: str = Field(index=True)
    joined: datetime.datetime = Field(index=True)
    photo: bytes
    address: Address
    orders: list[dict[str, int]] = []
    note: Optional[str] = None

    class Meta:
        database = r


class Book(HashModel, index=True):
    title: str = Field(index=True, full_text_search=True)
    year: int = Field(index=True, sortable=True)

    class Meta:
        database = r


def books():
    Book.add([Book(title=f"Running, part {n}", year=2000 + n) for n in range(20)])
    found = Book.find((Book.title % "runs") & (Book.year >= 2017)).sort_by("-year").all()
    check([book.year for book in found], [2019, 2018, 2017], "sorted books")
    check(Book.find(Book.title == "Running, part 3").first().year, 2003, "an exact title")
    check(Book.find(~(Book.year < 2005) | (Book.year == 2000)).count(), 16, "a count")
    Book.find(Book.year > 2001).delete()
    check(Book.find().count(), 2, "the books that are left")


def customer(name):
    joined = datetime.datetime(2026, 1, 2, 3, 4, 5, 678000, datetime.timezone.utc)
    address = Address(city="Troms\u00f8", position=[69.6492, 18.0])
    return Customer(name=name, joined=joined, photo=b"\x00\xff", address=address, orders=[{"id": 2**63 - 1}])


def is_stored(pk):
    try:
        return Customer.get(pk) is not None
    except NotFoundError:
        return False


def main():
    # Redis OM asks with COMMAND INFO.
    check(has_redis_json(r), True, "the server has JSON")
    # The second run finds that nothing has changed.
    for _ in range(2):
        Migrator(conn=r).run()
    books()
    ann = customer('Ann "\U0001f426"').save()
    check(Customer.get(ann.pk).model_dump(), ann.model_dump(), "a saved model")
    check(ann.save(nx=True), None, "save nx of an existing model")
    check(customer("nobody").save(xx=True), None, "save xx of a new model")

    ann.expire(3600)
    ann.update(note="moved", address__city="Oslo")
    found = Customer.get(ann.pk)
    check((found.note, found.address.city), ("moved", "Oslo"), "an updated model")
    assert 0 < r.ttl(ann.key()) <= 3600, "an update keeps the time to live"

    many = Customer.add([customer(f"customer {n}") for n in range(50)])
    check(sorted(Customer.all_pks()), sorted(one.pk for one in [ann, *many]), "all primary keys")
    found = Customer.find(Customer.name == "customer 7", Customer.joined >= ann.joined).all()
    check([one.pk for one in found], [many[7].pk], "two fields")
    check(len(Customer.find(Customer.name << ["customer 1", "customer 2"]).all()), 2, "one of several names")
    check(Customer.delete(ann.pk), 1, "delete")
    check(is_stored(ann.pk), False, "a deleted model")
    last = many.pop()
    Customer.delete_many(many)
    check(list(Customer.all_pks()), [last.pk], "the model that is left")
    last.expire(1)
    until(lambda: not is_stored(last.pk), "the end of a model that expires")
    until(lambda: Customer.find().count() == 0, "an empty index")
    print("all is well")


main()
